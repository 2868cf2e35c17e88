"""The clients that Python drives, with one command line: driver.py CLIENT COMMAND BOOTSTRAP FILE.

FILE holds the work, one JSON object per line; the results are written to standard output in the same way. The
README beside this directory describes both.
"""

import base64
import hashlib
import importlib
import json
import os
import sys

MODULES = {
    "librdkafka": "librdkafka_client",
    "kcat": "kcat_client",
    "kafka-python": "kafka_python_client",
    "aiokafka": "aiokafka_client",
}


def login():
    """How to log in to the cluster: mechanism, user, password, and the file with the certificate of its authority."""
    text = os.environ.get("KLAMM_LOGIN")
    return json.loads(text) if text else None


def plain(text):
    return None if text is None else base64.b64decode(text)


def hashed(data):
    return None if data is None else hashlib.sha256(data).hexdigest()


def records_of(path):
    with open(path, encoding="utf-8") as lines:
        for line in lines:
            record = json.loads(line)
            headers = [(name, plain(value)) for name, value in record["headers"]]
            yield record["timestamp"], plain(record["key"]), plain(record["value"]), headers


def emit(fact):
    print(json.dumps(fact), flush=True)


def emit_record(offset, timestamp, key, value, headers):
    """Reports a record that a consumer has read."""
    headers = [[name, hashed(data)] for name, data in headers]
    fact = {"offset": offset, "timestamp": timestamp, "key": hashed(key), "value": hashed(value), "headers": headers}
    print(json.dumps(fact))


def produce(client, case):
    for offset in client.produce(case, list(records_of(case["records"]))):
        emit({"topic": case["topic"], "partition": case["partition"], "offset": offset})


def consume(client, read):
    """Reads one partition from where `read` says up to the offset `until`, which is not read."""

    def at_end():
        emit({"read": read["read"], "ready": True})

    last = read["until"] - 1
    emit({"read": read["read"], "ready": False})
    for record in client.consume(read, at_end):
        emit_record(*record)
        if record[0] >= last:
            break
    sys.stdout.flush()


def transact(client):
    """Carries out the steps of transactional producers from standard input, and reports the error of each."""
    producers = {}
    for line in sys.stdin:
        step = json.loads(line)
        try:
            if step["do"] == "start":
                producers[step["producer"]] = client.start_transactional(step["transactional_id"], step["timeout_ms"])
            elif step["do"] == "write":
                client.begin_and_write(producers[step["producer"]], step["topic"], step["value"].encode())
            else:
                client.end_transaction(producers[step["producer"]], step["do"] == "commit")
        except client.ERRORS as error:
            emit({"error": repr(error)})
        else:
            emit({"error": None})


def main(name, command, bootstrap, path):
    client = importlib.import_module(MODULES[name]).Client(bootstrap, login())
    with open(path, encoding="utf-8") as lines:
        work = [json.loads(line) for line in lines]
    if command == "create":
        for topic in work:
            client.create(topic["topic"], topic["partitions"], topic["replication"])
    elif command == "produce":
        for case in work:
            produce(client, case)
    elif command == "consume":
        for read in work:
            consume(client, read)
        client.close()
    elif command == "copy":
        for copy in work:
            client.copy(copy)
    elif command == "keep-copying":
        for copy in work:
            client.keep_copying(copy, emit)
    elif command == "transact":
        transact(client)
    elif command == "load":
        client.load(work, emit)
    else:
        sys.exit(f"no command {command}")


if __name__ == "__main__":
    main(*sys.argv[1:])
