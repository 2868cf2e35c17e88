"""The text format of the scenario, the transcripts and the exceptions."""

import json
from dataclasses import dataclass, field
from typing import Any

# The steps of this section run at the start of every session.
SETUP = "setup"
OPTIONS = {"exit", "rows", "vary", "stdin", "session"}


@dataclass
class Step:
    """A shell command and its expected result."""

    command: str
    # Whether the command only reads, and is repeated until it gives the expected result.
    polls: bool = False
    options: dict[str, str] = field(default_factory=dict)
    comment: list[str] = field(default_factory=list)
    stdin: list[str] = field(default_factory=list)
    # One item per line: a string for text, or a JSON object.
    output: list[Any] = field(default_factory=list)

    @property
    def exit_code(self) -> int:
        return int(self.options.get("exit", 0))


Sessions = dict[str, list[Step]]


def parse(text: str) -> Sessions:
    sessions: Sessions = {}
    steps: list[Step] = []
    comment: list[str] = []
    for line in text.split("\n"):
        if not line:
            comment = []
        elif line.startswith("#"):
            comment.append(line)
        elif line.startswith("== ") and line[3:] not in sessions:
            steps = sessions[line[3:]] = []
        elif line.startswith(("$ ", "? ")) and sessions:
            steps.append(parse_command(line, comment))
            comment = []
        elif line.startswith("  |") and steps:
            steps[-1].stdin.append(line[4:])
        elif line.startswith(('  "', "  {")) and steps:
            steps[-1].output.append(json.loads(line))
        else:
            raise ValueError(f"unexpected line: {line}")
    return sessions


def parse_command(line: str, comment: list[str]) -> Step:
    command, _, rest = line[2:].partition(" #: ")
    options = dict(option.split("=", 1) for option in rest.split())
    if options.keys() - OPTIONS or options.get("rows") not in (None, "unordered", "more"):
        raise ValueError(f"unknown option: {line}")
    return Step(command.rstrip(), line[0] == "?", options, comment)


def render(sessions: Sessions) -> str:
    lines = []
    for name, steps in sessions.items():
        lines += ["", f"== {name}"]
        for step in steps:
            options = " ".join(f"{key}={value}" for key, value in step.options.items())
            lines += step.comment
            lines.append(f"{'?' if step.polls else '$'} {step.command}{options and '  #: '}{options}")
            lines += [f"  | {line}".rstrip() for line in step.stdin]
            lines += [f"  {json.dumps(row, ensure_ascii=False)}" for row in step.output]
    return "\n".join(lines) + "\n"
