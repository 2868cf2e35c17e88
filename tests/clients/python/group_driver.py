"""Members of consumer groups, on Python's clients: group_driver.py CLIENT BOOTSTRAP.

The README beside this directory describes the commands and the events.
"""

from __future__ import annotations

import importlib
import json
import os
import queue
import sys
import threading
import time
import traceback
from collections.abc import Iterable
from typing import Any, Protocol

Place = tuple[str, int]


class Reporter:
    """Prints the events of one member."""

    lock = threading.Lock()

    def __init__(self, member: str) -> None:
        self.member = member

    def emit(self, event: str, **fields: Any) -> None:
        line = json.dumps({"at": time.time_ns() // 1_000_000, "member": self.member, "event": event, **fields})
        with self.lock:
            print(line, flush=True)

    def change(self, event: str, places: Iterable[Place]) -> None:
        self.emit(event, partitions=[list(place) for place in places])


class Member(Protocol):
    """What a client's module, named CLIENT_member, offers as Member(bootstrap, work, reporter)."""

    def subscribe(self, work: dict[str, Any]) -> None: ...

    def poll(self) -> Iterable[tuple[str, int, int]]:
        """Topic, partition and offset of the next records."""

    def pause(self, place: Place) -> None: ...

    def resume(self, place: Place) -> None: ...

    def seek(self, place: Place, offset: int) -> None: ...

    def await_record(self, place: Place) -> None:
        """Has polls wait without a time-out until one returns a record of this partition. Only kafka-python needs it."""

    def commit(self, is_async: bool) -> None:
        """Commits the positions, and reports when it is done."""

    def close(self) -> None: ...


def apply(member: Member, command: dict[str, Any]) -> None:
    place = (command.get("topic", ""), command.get("partition", 0))
    match command["do"]:
        case "subscribe":
            member.subscribe(command)
        case "pause":
            member.pause(place)
        case "resume":
            member.resume(place)
        case "seek":
            member.seek(place, command["offset"])
        case "await":
            member.await_record(place)
        case "commit":
            member.commit(command["way"] == "async")
        case other:
            raise ValueError(other)


def module(client: str) -> str:
    return client.replace("-", "_") + "_member"


def run(client: str, bootstrap: str, work: dict[str, Any], commands: queue.Queue[dict[str, Any]]) -> None:
    reporter = Reporter(work["member"])
    try:
        member: Member = importlib.import_module(module(client)).Member(bootstrap, work, reporter)
        member.subscribe(work)
        is_held = False
        while True:
            try:
                command = commands.get(block=is_held)
            except queue.Empty:
                for topic, partition, offset in member.poll():
                    reporter.emit("record", topic=topic, partition=partition, offset=offset)
                continue
            if command["do"] in ("hold", "poll"):
                is_held = command["do"] == "hold"
            elif command["do"] == "leave":
                reporter.emit("leaving")
                member.close()
                reporter.emit("left")
                return
            else:
                apply(member, command)
                reporter.emit("done", command=command["do"])
    except Exception as error:  # The test reads it, and fails.
        traceback.print_exc()
        reporter.emit("failed", reason=repr(error))


def main() -> None:
    client, bootstrap = sys.argv[1:]
    # The import takes longest.
    importlib.import_module(module(client))
    members: dict[str, queue.Queue[dict[str, Any]]] = {}
    print("ready", flush=True)
    for line in sys.stdin:
        command = json.loads(line)
        if command["do"] == "join":
            commands = members[command["member"]] = queue.Queue()
            threading.Thread(target=run, args=(client, bootstrap, command, commands), daemon=True).start()
        else:
            members[command["member"]].put(command)
    # The remaining members do not leave: the test is over.
    os._exit(0)


if __name__ == "__main__":
    main()
