"""Decides whether a result keeps the promise of a recorded step."""

import json
from dataclasses import dataclass
from typing import Any

from .steps import Step

ANY = "<any>"
PLACEHOLDERS = {bool: "<boolean>", int: "<number>", float: "<number>", str: "<string>", list: "<list>", dict: "<object>"}


@dataclass
class Result:
    # None if the command did not end.
    exit_code: int | None
    # With their line ends.
    lines: list[str]
    stderr: str = ""


def placeholder(value: object) -> str:
    """What a transcript has in place of a value that varies."""
    return PLACEHOLDERS.get(type(value), ANY)


def difference(step: Step, result: Result) -> str | None:
    """Describes the first difference, if there is one."""
    if result.exit_code is None:
        return "the command hangs"
    if result.exit_code != step.exit_code:
        return f"the exit code was {step.exit_code}, and is {result.exit_code}"
    rows = step.options.get("rows")
    if rows != "more" and len(step.output) != len(result.lines):
        return f"the output had {len(step.output)} lines, and has {len(result.lines)}: {''.join(result.lines)[:600]!r}"
    if rows:
        return missing_row(step.output, result.lines)
    for number, (row, line) in enumerate(zip(step.output, result.lines, strict=True), 1):
        if found := line_difference(row, line):
            return f"line {number}{found}"
    return None


def missing_row(rows: list[Any], lines: list[str]) -> str | None:
    unused = list(lines)
    for row in rows:
        line = next((line for line in unused if not line_difference(row, line)), None)
        if line is None:
            return f"no line matches {json.dumps(row)}: {''.join(unused)[:600]!r}"
        unused.remove(line)
    return None


def line_difference(row: Any, line: str) -> str | None:
    if isinstance(row, str):
        return None if row == line else f" was {row!r}, and is {line!r}"
    try:
        return value_difference(row, json.loads(line))
    except json.JSONDecodeError:
        return f" is not JSON: {line!r}"


def value_difference(was: Any, now: Any) -> str | None:
    """Objects may gain fields, at any depth. A placeholder matches every value of its type."""
    if isinstance(was, dict) and isinstance(now, dict):
        for name, value in was.items():
            if found := value_difference(value, now[name]) if name in now else " is missing":
                return f".{name}{found}"
        return None
    if isinstance(was, list) and isinstance(now, list) and len(was) == len(now):
        for index, pair in enumerate(zip(was, now, strict=True)):
            if found := value_difference(*pair):
                return f"[{index}]{found}"
        return None
    if was in (ANY, placeholder(now)) or (type(was) is type(now) and was == now):
        return None
    return f" was {json.dumps(was)}, and is {json.dumps(now)}"
