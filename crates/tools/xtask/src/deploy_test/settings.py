"""Asks the program whether it would start with the settings that the compose file gives each node.

usage: settings.py DIRECTORY FILE

DIRECTORY has a `klamm` that only checks its settings.
"""

import os
import re
import secrets
import subprocess
import sys
from collections.abc import Iterator
from typing import Any

import yaml  # type: ignore[import-untyped, unused-ignore]

# The command of a node, and its variables.
Node = tuple[list[str], dict[str, str]]
# As after the scaling that the manual describes.
NODES = 5


def nodes(compose: dict[str, Any]) -> Iterator[Node]:
    """The services that have settings; variables of the compose file have their defaults."""
    for service in compose["services"].values():
        settings = service.get("environment", {})
        if "KAFKA_NODE_ID" in settings:
            defaults = {name: re.sub(r"\$\{\w+:-([^}]*)\}", r"\1", str(value)) for name, value in settings.items()}
            yield ["klamm", "server"], defaults


def image_variables() -> dict[str, str]:
    """The variables for the server that the image sets."""
    with open("deploy/Dockerfile", encoding="utf-8") as text:
        return dict(re.findall(r"^ENV (KLAMM_\w+)=(\S+)$", text.read(), re.MULTILINE))


def write_secret(directory: str) -> str:
    """Writes a file in place of the cluster secret that a deployment has, and returns its path."""
    path = os.path.join(directory, "secret")
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w", encoding="utf-8") as file:
        file.write(secrets.token_hex(32))
    return path


def main(directory: str, file: str) -> None:
    secret = write_secret(directory)
    with open(file, encoding="utf-8") as text:
        found = list(nodes(yaml.safe_load(text)))
    said = []
    for command, variables in found:
        environment = {"PATH": f"{directory}:/usr/bin:/bin", **image_variables(), **variables}
        if "KAFKA_KLAMM_NODE_SECRET_FILE" not in environment or environment["KAFKA_KLAMM_NODE_TLS"] != "enforced":
            sys.exit(f"{file}: the links between nodes are open")
        environment["KAFKA_KLAMM_NODE_SECRET_FILE"] = secret
        checked = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
        if checked.returncode != 0 or "warn" in checked.stderr.lower():
            sys.exit(f"{file}: {checked.stdout}{checked.stderr}")
        said.append(checked.stdout.strip())
    if len(said) != NODES or len(set(said)) != NODES:
        sys.exit(f"{file}: {NODES} nodes with ids of their own were expected: {said}")
    print(f"{file}: {'; '.join(said)}")


main(*sys.argv[1:])
