#!/usr/bin/env python3
"""Records how a release behaves, and checks that a later build behaves the same. README.md describes the format."""

import argparse
import sys
from pathlib import Path

from behaviour import recorder, replayer
from behaviour.sandbox import Build
from behaviour.shell import HANGS

HERE = Path(__file__).resolve().parent


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    record = verbs.add_parser("record", help="run the scenario with a release, and write its transcript")
    replay = verbs.add_parser("replay", help="run a transcript, and list the steps whose results differ")
    for verb in (record, replay):
        verb.add_argument("klamm", type=Path, help="the binary")
        verb.add_argument("--only", nargs="+", default=[], metavar="SESSION", help="run only these sessions")
        verb.add_argument("--wait", type=float, default=HANGS, metavar="SECONDS", help="how long to repeat a ? step")
    record.add_argument("sources", type=Path, help="a checkout of the release")
    record.add_argument("out", type=Path)
    replay.add_argument("transcript", type=Path)
    replay.add_argument("--sources", type=Path, default=HERE.parents[1], help="the binary's checkout; default: this one")
    return parser.parse_args()


def main() -> int:
    args = arguments()
    build = Build(args.klamm.resolve(strict=True), args.sources.resolve(strict=True))
    if args.verb == "record":
        problems = recorder.record(build, HERE / "scenario", args.out, args.only, args.wait)
    else:
        problems = replayer.replay(build, args.transcript, HERE / "exceptions.txt", args.only, args.wait)
    print("\n".join([*problems, f"{len(problems)} problems"]))
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
