#!/usr/bin/env python3
"""Runs fuzz targets under libFuzzer, keeps their minimized corpus and adds the results to README.md."""

from __future__ import annotations

import argparse
import gzip
import io
import json
import os
import re
import resource
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import seeds

HERE = Path(__file__).resolve().parent
ARCHIVE = "generated.tar.gz"
LIMITS = ["-timeout=10", "-rss_limit_mb=2048", "-max_len=8192"]
# The stack of tokio's worker threads.
STACK_BYTES = 2 << 20
ROW = re.compile(r"^\| `(\w+)` \| ([\d,]+) \| ([\d,]+) \| ([\d,]+) \| ([\d,]+) \|\n", re.MULTILINE)


class Result(NamedTuple):
    seconds: int
    executions: int
    edges: int
    inputs: int


def build(target_directory: Path) -> None:
    subprocess.run(
        ["cargo", "build", "--profile", "profiling", "-p", "libfuzzer-sys"],
        cwd=HERE,
        env=os.environ | {"RUSTFLAGS": "--cfg fuzzing"},
        check=True,
    )
    variables = {
        "LIBFUZZER_DIR": str(target_directory / "profiling"),
        "RUSTC_WORKSPACE_WRAPPER": str(HERE / "instrument"),
        "RUSTC_WRAPPER": "",
    }
    # --workspace gives the dependencies the features of the test build.
    command = ["cargo", "build", "--workspace", "--profile", "test", "--bin", "praetor-fuzz"]
    subprocess.run(command, cwd=HERE, env=os.environ | variables, check=True)
    # The next test build replaces the original.
    shutil.copy(target_directory / "debug/praetor-fuzz", target_directory / "fuzz")


def unpack(archive: Path) -> list[bytes]:
    if not archive.exists():
        return []
    with tarfile.open(archive) as tar:
        return [file.read() for file in map(tar.extractfile, tar) if file]


def pack(archive: Path, inputs: Iterable[bytes]) -> None:
    """Equal inputs give equal archives. Sorting also helps the compression."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w", format=tarfile.USTAR_FORMAT) as tar:
        for number, content in enumerate(sorted(inputs)):
            member = tarfile.TarInfo(str(number))
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))
    archive.write_bytes(gzip.compress(buffer.getvalue(), mtime=0))


def fill(directory: Path, inputs: Iterable[bytes]) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for number, content in enumerate(inputs):
        (directory / str(number)).write_bytes(content)


def libfuzzer(work: Path, *arguments: str) -> str:
    """Runs the target that `work` is named after, and returns the log."""
    with (work / "log").open("wb") as log:
        subprocess.run(
            [work.parent / "praetor-fuzz", *LIMITS, f"-artifact_prefix={work}/", *arguments],
            cwd=work,
            env=os.environ | {"PRAETOR_FUZZ_TARGET": work.name},
            stderr=log,
            check=True,
        )
    return (work / "log").read_text(errors="replace")


def cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def fuzz(work: Path, seconds: int) -> Result:
    corpus = HERE / "corpus" / work.name
    named = [file.read_bytes() for file in corpus.iterdir() if file.name != ARCHIVE]
    # What a failed run has generated stays in `found` for the next one.
    fill(work / "found", [*named, *unpack(corpus / ARCHIVE), *seeds.derive(work.name)])
    start, executions, edges = cpu_seconds(), 0, 0
    # libFuzzer limits only wall time, which on a busy machine is less work.
    while (elapsed := int(cpu_seconds() - start)) < seconds:
        log = libfuzzer(work, f"-max_total_time={seconds - elapsed}", "found")
        count, edges = map(int, re.findall(r"#(\d+)\s+DONE\s+cov: (\d+)", log)[-1])
        executions += count

    # Every edge is kept, but not every hit count, so that the replay stays short.
    fill(work / "kept", [])
    libfuzzer(work, "-set_cover_merge=1", "-use_counters=0", "kept", "found")
    generated = {file.read_bytes() for file in (work / "kept").iterdir()} - set(named)
    pack(corpus / ARCHIVE, generated)
    for directory in ("found", "kept"):
        shutil.rmtree(work / directory)
    return Result(elapsed, executions, edges, len(named) + len(generated))


def record(target: str, result: Result) -> None:
    """Adds a run to the table at the end of README.md."""
    readme = HERE / "README.md"
    text = readme.read_text()
    rows = {name: Result(*(int(cell.replace(",", "")) for cell in cells)) for name, *cells in ROW.findall(text)}
    old = rows.get(target, Result(0, 0, 0, 0))
    rows[target] = result._replace(seconds=old.seconds + result.seconds, executions=old.executions + result.executions)
    lines = (f"| `{name}` | {' | '.join(f'{cell:,}' for cell in row)} |\n" for name, row in sorted(rows.items()))
    readme.write_text(ROW.sub("", text) + "".join(lines))


def main() -> int:
    known = sorted(directory.name for directory in (HERE / "corpus").iterdir())
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=600, help="CPU time for each target (default: %(default)s)")
    parser.add_argument("--no-build", action="store_true", help="use the program of the previous run")
    parser.add_argument("targets", nargs="*", metavar="TARGET", default=known, help=f"default: {' '.join(known)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.targets) - set(known):
        parser.error(f"unknown target {min(unknown)}")
    if arguments.seconds < 1:
        parser.error("--seconds must be positive")

    metadata = subprocess.check_output(["cargo", "metadata", "--format-version=1", "--no-deps"], cwd=HERE)
    target_directory = Path(json.loads(metadata)["target_directory"])
    (target_directory / "fuzz").mkdir(parents=True, exist_ok=True)
    if not arguments.no_build:
        build(target_directory)
    resource.setrlimit(resource.RLIMIT_STACK, (STACK_BYTES, STACK_BYTES))
    status = 0
    for target in arguments.targets:
        work = target_directory / "fuzz" / target
        try:
            result = fuzz(work, arguments.seconds)
        except subprocess.CalledProcessError as error:
            print(f"{target}: FAILED with status {error.returncode}, see {work / 'log'}", flush=True)
            status = 1
        else:
            record(target, result)
            print(f"{target}:", ", ".join(f"{value:,} {name}" for name, value in result._asdict().items()), flush=True)
    return status


if __name__ == "__main__":
    sys.exit(main())
