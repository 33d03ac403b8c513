"""Runs the long tests and the benchmarks of a release, and writes their results into the pages. `.ci/soak release` starts it."""

import argparse
import os
import sys
from pathlib import Path

import benchmarks
import checks
from pages import Failure, mark_benchmark, write_attempt, write_block, write_row
from session import Session

PARTS = [*checks.ALL, *benchmarks.ALL]


def run(part: str, session: Session) -> None:
    """Runs a part. Its earlier result no longer counts, however it ends."""
    if part in checks.ALL:
        write_attempt(part, session.seed)
        write_row(part, checks.ALL[part](session), session.seconds)
    else:
        mark_benchmark(part, has_passed=False)
        for name, table in benchmarks.ALL[part](session).items():
            write_block(name, table)
        mark_benchmark(part, has_passed=True)


def main() -> int:
    """Goes on after a failure, because all parts together take a day."""
    parser = argparse.ArgumentParser(prog=".ci/soak release", description=__doc__)
    parser.add_argument("--target", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--praetor", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("parts", nargs="*", metavar="PART", choices=PARTS, help=f"default: {' '.join(PARTS)}")
    args = parser.parse_args()
    logs, failed = args.target / "release-logs", []
    logs.mkdir(exist_ok=True)
    for part in args.parts or PARTS:
        print(f"\n== {part}", flush=True)
        (log := logs / f"{part}.log").unlink(missing_ok=True)
        try:
            run(part, Session(args.target, args.praetor, int(os.environ["PRAETOR_SEED"]), log))
        except Failure as failure:
            failed.append(f"{part}: {failure}")
            print("FAILED", failed[-1], flush=True)
    print(*(["", "These parts have failed:", *failed] if failed else ["", "All parts have passed. Commit the changed files."]), sep="\n")
    return int(bool(failed))


if __name__ == "__main__":
    sys.exit(main())
