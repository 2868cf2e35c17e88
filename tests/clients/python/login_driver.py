"""Logs in with the clients that Python drives: login_driver.py CLIENT FILE.

The README beside this directory describes the file and the answer.
"""

import asyncio
import json
import ssl
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from aiokafka.abc import AbstractTokenProvider as AsyncTokenProvider
from aiokafka.admin import AIOKafkaAdminClient
from confluent_kafka import KafkaError, KafkaException, Producer
from kafka import KafkaAdminClient
from kafka.net.sasl.oauth import AbstractTokenProvider

Attempt = dict[str, Any]


class Token(AbstractTokenProvider):
    def __init__(self, text: str) -> None:
        self.text = text

    def token(self) -> str:
        return self.text


class AsyncToken(AsyncTokenProvider):
    def __init__(self, text: str) -> None:
        self.text = text

    async def token(self) -> str:
        return self.text


def librdkafka(attempt: Attempt) -> list[str]:
    errors: list[KafkaError] = []
    settings = {
        "bootstrap.servers": attempt["bootstrap"], "security.protocol": attempt["protocol"],
        "ssl.ca.location": attempt["ca"], "error_cb": errors.append,
    }
    if attempt["certificate"]:
        settings |= {"ssl.certificate.location": attempt["certificate"], "ssl.key.location": attempt["certificate"]}
    elif attempt["mechanism"] == "OAUTHBEARER":
        # The token claims to be valid, so that the node sees an expired one too.
        settings |= {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (attempt["password"], time.time() + 3600)}
    else:
        settings |= {
            "sasl.mechanism": attempt["mechanism"], "sasl.username": attempt["user"], "sasl.password": attempt["password"],
        }
    producer = Producer(settings)
    producer.poll(0)
    try:
        return list(producer.list_topics(timeout=attempt["patience_ms"] / 1000).topics)
    except KafkaException as error:
        producer.poll(0)
        raise KafkaException(errors[0]) if errors else error from None


def python_settings(attempt: Attempt) -> dict[str, Any]:
    """What kafka-python and aiokafka have in common."""
    context = ssl.create_default_context(cafile=attempt["ca"])
    if attempt["certificate"]:
        context.load_cert_chain(attempt["certificate"])
    return {
        "bootstrap_servers": attempt["bootstrap"], "security_protocol": attempt["protocol"], "ssl_context": context,
        "sasl_mechanism": attempt["mechanism"] or "PLAIN", "sasl_plain_username": attempt["user"],
        "sasl_plain_password": attempt["password"], "request_timeout_ms": attempt["patience_ms"],
    }


def kafka_python(attempt: Attempt) -> list[str]:
    admin = KafkaAdminClient(
        **python_settings(attempt), sasl_oauth_token_provider=Token(attempt["password"]),
        bootstrap_timeout_ms=attempt["patience_ms"])
    try:
        return list(admin.list_topics())
    finally:
        admin.close()


def aiokafka(attempt: Attempt) -> list[str]:
    async def topics() -> list[str]:
        admin = AIOKafkaAdminClient(**python_settings(attempt), sasl_oauth_token_provider=AsyncToken(attempt["password"]))
        try:
            await admin.start()
            return list(await admin.list_topics())
        finally:
            await admin.close()

    return asyncio.run(topics())


CLIENTS: dict[str, Callable[[Attempt], list[str]]] = {
    "librdkafka": librdkafka, "kafka-python": kafka_python, "aiokafka": aiokafka,
}


def main(client: str, path: str) -> None:
    def outcome(attempt: Attempt) -> dict[str, Any]:
        try:
            return {"topics": CLIENTS[client](attempt)}
        except Exception as error:
            return {"error": repr(error)}

    with open(path, encoding="utf-8") as file:
        attempts = json.load(file)
    with ThreadPoolExecutor(len(attempts)) as threads:
        print(json.dumps(list(threads.map(outcome, attempts))))


if __name__ == "__main__":
    main(*sys.argv[1:])
