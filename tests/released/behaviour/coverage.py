"""Finds the commands and flags that `--help` shows and no step uses."""

import re
import shlex
import subprocess
import tempfile
from collections.abc import Iterator
from itertools import takewhile
from pathlib import Path

from .sandbox import Build
from .steps import Sessions

Commands = dict[tuple[str, ...], set[str]]

# Many commands share one implementation of these flags, so one use per program is enough.
# `interface.py` checks that each command still has them.
SHARED = {
    *("--bootstrap-server", "--context", "--command-config", "--timeout", "--output"),
    *("--schema-registry", "--schema-registry-truststore", "--schema-registry-truststore-password"),
}
USAGE_ERROR = 2


def offered(build: Build) -> Commands:
    with tempfile.TemporaryDirectory() as directory:
        return dict(command for program in build.link(Path(directory)) for command in read_help(program))


def read_help(program: Path, *path: str) -> Iterator[tuple[tuple[str, ...], set[str]]]:
    text = subprocess.check_output([program, *path, "--help"], text=True)
    spellings = re.findall(r"^  (?:(-\w), |    )(--[\w.-]*\w)", text, re.MULTILINE)
    yield (program.name, *path), {flag for pair in spellings for flag in pair} - {"", "-h", "--help"}
    lists = re.findall(r"^Commands[a-z ]*:\n((?:  .*\n|\n(?=  ))+)", text, re.MULTILINE)
    for name in re.findall(r"^  ([a-z][a-z0-9-]*)\s", "".join(lists), re.MULTILINE):
        if name != "help":
            yield from read_help(program, *path, name)


def calls(command: str) -> Iterator[tuple[str, ...]]:
    """The words of each call of the binary in a shell command."""
    lexer = shlex.shlex(command, posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = list(lexer)
    for index, word in enumerate(words):
        if re.fullmatch(r"klamm|kafka-.*\.sh", word):
            yield tuple(takewhile(lambda word: word not in ("|", "||", "&&", ";", ")"), words[index:]))


def unused(commands: Commands, sessions: Sessions) -> list[str]:
    steps = [step for steps in sessions.values() for step in steps if step.exit_code != USAGE_ERROR]
    used = [call for step in steps for call in calls(step.command)]
    problems = []
    for path, flags in commands.items():
        own = {word.partition("=")[0] for call in used if call[: len(path)] == path for word in call}
        shared = SHARED & {word for call in used if call[0] == path[0] for word in call}
        missing = sorted(flags - own - shared)
        if missing or not own:
            problems.append(" ".join(["no step uses", *path, *missing]))
    return problems
