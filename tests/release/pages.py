"""Writes results into the README and the manual, each with the version that it was measured with."""

import os
import re
import tomllib
from collections.abc import Iterable, Sequence
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TESTING = ROOT / "docs/reference/testing.md"
BENCHMARKS = ROOT / "docs/reference/benchmarks.md"
PAGES = (ROOT / "README.md", BENCHMARKS, TESTING)
VERSION: str = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
# `cargo xtask dist` refuses any other version after this comment.
STAMP = f"<!--version-->{VERSION}"


class Failure(Exception):
    """A part has failed, or its output is not what the page needs."""


def table(columns: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    """A table whose first column has the labels, and whose others have figures."""
    lines = [f"| {' | '.join(cells)} |\n" for cells in (columns, *rows)]
    if len(lines) == 1:
        raise Failure(f"there are no rows for the table {columns}")
    return "".join([lines[0], "|---|" + "--:|" * (len(columns) - 1) + "\n", *lines[1:]])


def rows_of(output: str) -> list[list[str]]:
    """The cells of each line of `output` that is a table's header or row."""
    lines = (line.strip() for line in output.splitlines() if line.startswith("| "))
    return [[cell.strip() for cell in line[1:-1].split("|")] for line in lines if not re.fullmatch(r"[-:| ]+", line)]


def caption() -> str:
    """Says with what a table was measured."""
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    processor = re.sub(r"\((R|TM)\)| Processor| CPU| \d+-Core", "", model[1]) if model else os.uname().machine
    return f"Measured with {STAMP} on {os.process_cpu_count()} cores ({processor}).\n"


def with_block(page: str, name: str, content: str) -> str | None:
    """The page with other content between the comments of the block `name`, if it has that block."""
    opening, closing = f"<!--results:{name}-->\n", "<!--/results-->\n"
    before, found, rest = page.partition(opening)
    _, closed, after = rest.partition(closing)
    return f"{before}{opening}\n{content}\n{closing}{after}" if found and closed else None


def write_block(name: str, body: str) -> None:
    """Replaces a table, in whichever page has it."""
    for page in PAGES:
        if text := with_block(page.read_text(), name, f"{body}\n{caption()}"):
            page.write_text(text)
            return
    raise Failure(f"no page has the block {name}")


def with_row(page: str, part: str, cells: Sequence[str]) -> str:
    """The page with another row for a part. The row's first cell stays, because it links to the method."""
    row = re.compile(rf"^(\| \[`{re.escape(part)}`\]\S*) \|.*", re.MULTILINE)
    text, count = row.subn(lambda old: f"{old[1]} | {' | '.join(cells)} |", page)
    if count != 1:
        raise Failure(f"the page has {count} rows for the part {part}")
    return text


def write_row(part: str, result: str, seconds: float) -> None:
    """Records that a test has passed."""
    TESTING.write_text(with_row(TESTING.read_text(), part, [STAMP, result, f"{max(seconds / 60, 1):.0f} min"]))


def write_attempt(part: str, seed: int) -> None:
    """Replaces an earlier success, so that `cargo xtask dist` refuses the page until the test has passed again."""
    TESTING.write_text(with_row(TESTING.read_text(), part, ["<!--version-->none", f"Not passed, with seed {seed}", ""]))


def mark_benchmark(part: str, has_passed: bool) -> None:
    """Adds or removes a line that makes `cargo xtask dist` refuse the page, because the part's tables are those of an earlier run."""
    line = f"\nThe last run of `{part}` has <!--version-->not passed.\n"
    BENCHMARKS.write_text(BENCHMARKS.read_text().replace(line, "") + ("" if has_passed else line))
