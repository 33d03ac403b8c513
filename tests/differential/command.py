"""Code shared by the scripts: flags, isolation and recordings."""

import argparse
import json
import lzma
import os
import subprocess
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from steps import Json

RECORDINGS = Path(__file__).with_name("recordings")


def seeds(text: str) -> range:
    first, end = text.split(":")
    return range(int(first), int(end))


def binary(text: str) -> Path:
    return Path(text).resolve(strict=True)


def parser(description: str | None, default_seeds: range, *, with_consul: bool) -> argparse.ArgumentParser:
    flags = argparse.ArgumentParser(description=description)
    flags.add_argument("praetor", type=binary)
    if with_consul:
        flags.add_argument("consul", type=binary, nargs="?", help="without it, the recordings are replayed")
        flags.add_argument("--record", action="store_true", help="replace the recordings with Consul's answers for these seeds")
        flags.add_argument("--recordings", type=Path, default=RECORDINGS, metavar="DIR", help="where they are")
    flags.add_argument("--seeds", type=seeds, default=default_seeds, help=f"FIRST:END; the default is 0:{default_seeds.stop}")
    return flags


def parse(flags: argparse.ArgumentParser) -> argparse.Namespace:
    """Parses the flags, and re-executes the script in new namespaces, so it has no external route and no process outlives it."""
    parsed = flags.parse_args()
    if getattr(parsed, "record", False) and not parsed.consul:
        flags.error("--record needs Consul")
    if os.getpid() != 1:
        os.execvp("unshare", ["unshare", "--net", "--pid", "--fork", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    return parsed


def record(directory: Path, name: str, rows: Iterable[Json]) -> None:
    text = "".join(json.dumps(row, sort_keys=True) + "\n" for row in rows)
    (directory / f"{name}.jsonl.xz").write_bytes(lzma.compress(text.encode()))


def replay(directory: Path, name: str) -> Iterator[Json]:
    return map(json.loads, lzma.decompress((directory / f"{name}.jsonl.xz").read_bytes()).splitlines())
