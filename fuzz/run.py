#!/usr/bin/env python3
"""Runs fuzz targets under libFuzzer, keeps their minimized corpus and adds the results to README.md."""

from __future__ import annotations

import argparse
import contextlib
import gzip
import io
import json
import math
import os
import re
import resource
import shutil
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, as_completed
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


def cpu_seconds(pid: int) -> int:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) // os.sysconf("SC_CLK_TCK")


def libfuzzer(work: Path, *arguments: str, seconds: float = math.inf) -> str:
    """Runs the target that `work` is named after, until it ends or has had `seconds` of CPU time. Returns the log."""
    command = [str(work.parent / "praetor-fuzz"), *LIMITS, f"-artifact_prefix={work}/", *arguments]
    variables = os.environ | {"PRAETOR_FUZZ_TARGET": work.name}
    with (work / "log").open("wb") as log, subprocess.Popen(command, cwd=work, env=variables, stderr=log) as process:
        # libFuzzer limits only wall time, which on a busy machine is less work.
        while process.returncode is None and cpu_seconds(process.pid) < seconds:
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(timeout=1)
        # It finishes its input, and exits with 0.
        process.send_signal(signal.SIGUSR1)
    if process.returncode:
        raise subprocess.CalledProcessError(process.returncode, command)
    return (work / "log").read_text(errors="replace")


def fuzz(work: Path, seconds: int) -> Result:
    corpus = HERE / "corpus" / work.name
    named = [file.read_bytes() for file in corpus.iterdir() if file.name != ARCHIVE]
    # What a failed run has generated stays in `found` for the next one.
    fill(work / "found", [*named, *unpack(corpus / ARCHIVE), *seeds.derive(work.name)])
    log = libfuzzer(work, "-print_final_stats=1", "found", seconds=seconds)
    executions, edges = (int(re.findall(rf"\b{name}: (\d+)", log)[-1]) for name in ("number_of_executed_units", "cov"))

    # Every edge is kept, but not every hit count, so that the replay stays short.
    fill(work / "kept", [])
    libfuzzer(work, "-set_cover_merge=1", "-use_counters=0", "kept", "found")
    generated = {file.read_bytes() for file in (work / "kept").iterdir()} - set(named)
    pack(corpus / ARCHIVE, generated)
    for directory in ("found", "kept"):
        shutil.rmtree(work / directory)
    return Result(seconds, executions, edges, len(named) + len(generated))


def record(target: str, result: Result) -> None:
    """Adds a run to the table at the end of README.md."""
    readme = HERE / "README.md"
    text = readme.read_text()
    rows = {name: Result(*(int(cell.replace(",", "")) for cell in cells)) for name, *cells in ROW.findall(text)}
    old = rows.get(target, Result(0, 0, 0, 0))
    rows[target] = result._replace(seconds=old.seconds + result.seconds, executions=old.executions + result.executions)
    lines = (f"| `{name}` | {' | '.join(f'{cell:,}' for cell in row)} |\n" for name, row in sorted(rows.items()))
    readme.write_text(ROW.sub("", text) + "".join(lines))


def fuzz_all(directories: list[Path], seconds: int, jobs: int) -> int:
    """Reports each target as it ends. Returns the exit status."""
    status, pool = 0, ThreadPoolExecutor(jobs)
    runs = {pool.submit(fuzz, work, seconds): work for work in directories}
    try:
        for run in as_completed(runs):
            work, error = runs[run], run.exception()
            if isinstance(error, subprocess.CalledProcessError):
                print(f"{work.name}: FAILED with status {error.returncode}, see {work / 'log'}", flush=True)
                status = 1
            else:
                record(work.name, run.result())
                print(f"{work.name}:", ", ".join(f"{value:,} {name}" for name, value in run.result()._asdict().items()), flush=True)
    finally:
        pool.shutdown(cancel_futures=True)
    return status


def main() -> int:
    known = sorted(directory.name for directory in (HERE / "corpus").iterdir())
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=int, default=600, help="CPU time for each target (default: %(default)s)")
    parser.add_argument("--jobs", type=int, default=1, help="targets that run at once (default: %(default)s)")
    parser.add_argument("--no-build", action="store_true", help="use the program of the previous run")
    parser.add_argument("targets", nargs="*", metavar="TARGET", default=known, help=f"default: {' '.join(known)}")
    arguments = parser.parse_args()
    if unknown := set(arguments.targets) - set(known):
        parser.error(f"unknown target {min(unknown)}")
    if min(arguments.seconds, arguments.jobs) < 1:
        parser.error("--seconds and --jobs must be positive")

    metadata = subprocess.check_output(["cargo", "metadata", "--format-version=1", "--no-deps"], cwd=HERE)
    target_directory = Path(json.loads(metadata)["target_directory"])
    (target_directory / "fuzz").mkdir(parents=True, exist_ok=True)
    if not arguments.no_build:
        build(target_directory)
    resource.setrlimit(resource.RLIMIT_STACK, (STACK_BYTES, STACK_BYTES))
    return fuzz_all([target_directory / "fuzz" / target for target in dict.fromkeys(arguments.targets)], arguments.seconds, arguments.jobs)


if __name__ == "__main__":
    sys.exit(main())
