"""Updates the comparison tables and the chart of the manual and the README from bench/results. Needs matplotlib."""

import re
from pathlib import Path
from typing import NamedTuple

import matplotlib.pyplot as plt

ROOT = Path(__file__).resolve().parent.parent

# Each entry holds a scenario and a figure as the benchmark prints them, then their label and unit in the manual.
HEADLINES = [
    ("T1 default", "per s", "KV reads, 1 server", "/s"),
    ("ACL kv", "per s", "KV reads with ACLs, 1,000 tokens", "/s"),
    ("T2 consistent", "per s", "Consistent KV reads, 3 servers", "/s"),
    ("T3 1", "per s", "KV writes, 1 server, 1 connection", "/s"),
    ("T3 64", "per s", "KV writes, 1 server", "/s"),
    ("T4 1", "per s", "KV writes, 3 servers, 1 connection", "/s"),
    ("T4 64", "per s", "KV writes, 3 servers", "/s"),
    ("T4 256", "per s", "KV writes, 3 servers, 256 connections", "/s"),
    ("T4 4096", "per s", "KV writes, 3 servers, 4,096 connections", "/s"),
    ("TXN set3", "operations per s", "KV writes in transactions of 64, 3 servers", "/s"),
    ("T5 3", "per s", "Catalog registrations, 3 servers", "/s"),
    ("T6 10", "per s", "Health queries, 10 instances", "/s"),
    ("T6 1000", "per s", "Health queries, 1,000 instances", "/s"),
    ("T9 A3", "per s", "DNS A queries, 3 instances", "/s"),
    ("CHANGE 1000", "p50 us", "One change to a watcher of 1,000 keys", " µs"),
    ("CHANGE 100000", "p50 us", "One change to a watcher of 100,000 keys", " µs"),
    ("T7 10000", "ms to the last", "Waking 10,000 blocking queries on a key", " ms"),
    ("T8 10000", "ms to the last", "Waking 10,000 blocking queries on a service", " ms"),
    ("T7 10000", "RSS KiB per watcher", "Memory per blocking query", " KiB"),
    ("MESH", "ms from a registration to the last proxy", "Sending an endpoint to 2,000 proxies", " ms"),
    ("MESH", "RSS KiB per proxy", "Memory per connected proxy", " KiB"),
    ("MESH", "RSS KiB per proxy with its registration", "Memory per proxy, with its registration", " KiB"),
    ("SNAP", "save s", "Saving a snapshot of 1 GB", " s"),
    ("SNAP", "restore s", "Restoring a snapshot of 1 GB", " s"),
    ("T10", "s", "Server start to first write", " s"),
    ("T12 default", "s", "Leader failover, default settings", " s"),
    ("T11", "server MiB", "Idle server memory", " MiB"),
    ("T11", "client MiB", "Idle client memory, 20 services", " MiB"),
    ("T11", "binary MiB", "Binary size", " MiB"),
]

# Extra rows of the comparison between releases. The rows with 10,000 watchers are not interleaved.
WATCHER_RATES = [
    ("T7 1000", "responses per s", "Responses to 1,000 blocking queries on a key", "/s"),
    ("T8 1000", "responses per s", "Responses to 1,000 blocking queries on a service", "/s"),
]

# The README's headlines, each with its label and the words for a ratio above and below 1.
FASTER, SMALLER = ("faster", "slower"), ("smaller", "larger")
SUMMARY = {
    "KV reads, 1 server": ("KV reads, 1 server, 64 connections", FASTER),
    "KV writes, 3 servers": ("KV writes, 3 servers, 64 connections", FASTER),
    "KV writes, 3 servers, 1 connection": ("KV writes, 3 servers, 1 connection", FASTER),
    "DNS A queries, 3 instances": ("DNS queries, one question repeated", FASTER),
    "Leader failover, default settings": ("Leader failover, each with its default timeouts", FASTER),
    "Idle server memory": ("Memory of an idle server", SMALLER),
    "Memory per connected proxy": ("Memory per connected proxy", SMALLER),
    "Restoring a snapshot of 1 GB": ("Restoring a snapshot of 1 GB", FASTER),
}

# The column that holds each program's figure in the benchmark output. The next column holds the ratio.
COLUMNS = {"Consul": 4, "etcd": 6}
BASELINE_RATIO = 9


class Row(NamedTuple):
    """One row of the comparison table. A ratio above 1 favours Praetor."""

    label: str
    praetor: str
    other: str
    ratio: float
    spread: str


def rounded(value: str | float) -> str:
    """Formats a number with three significant digits and thousands separators."""
    return f"{float(f'{float(value):.3g}'):,.10g}"


def with_ratio(results: str, column: int) -> dict[tuple[str, str], list[str]]:
    """Parses the results table. Returns the cells of each row that has a ratio in `column`, keyed by scenario and figure."""
    table = [line.strip("| ").split(" | ") for line in results.splitlines() if line.startswith("| ")]
    return {(cells[0], cells[2]): cells for cells in table if len(cells) > column and re.match(r"[\d.]+x", cells[column])}


def headlines(results: str, program: str) -> list[Row]:
    """Selects the headline rows that compare Praetor with `program`. For Consul, a missing row is an error."""
    column = COLUMNS[program]
    measured = with_ratio(results, column + 1)
    rows = []
    for scenario, figure, label, unit in HEADLINES:
        if cells := measured.get((scenario, figure)):
            # Take the first word of each cell, because the median may be followed by its range.
            ours, theirs = (rounded(cells[i].split()[0]) + unit for i in (3, column))
            ratio, *bounds = (round(float(number), 1) for number in re.findall(r"[\d.]+", cells[column + 1]))
            spread = " to ".join(map(rounded, bounds)) if len(set(bounds)) > 1 else ""
            rows.append(Row(label, ours, theirs, ratio, spread))
        elif program == "Consul":
            raise SystemExit(f"the results have no comparison with Consul for {scenario}, {figure}")
    return rows


def draw(rows: list[Row], path: Path) -> None:
    """Draws the ratios as bars that start at parity, on a logarithmic axis."""
    plt.rcParams.update({"svg.fonttype": "none", "svg.hashsalt": "praetor"})
    figure, axes = plt.subplots(figsize=(9, 7), layout="constrained")
    axes.barh([row.label for row in rows], [row.ratio - 1 for row in rows], left=1)
    for position, row in enumerate(rows):
        axes.text(max(row.ratio, 1) * 1.05, position, f"{rounded(row.ratio)}x", va="center")
    axes.set_xscale("log")
    axes.set_xlim(min(1, *(row.ratio for row in rows)) * 0.8, max(row.ratio for row in rows) * 2)
    axes.set_ylim(len(rows) - 0.4, -0.6)
    axes.xaxis.set_major_formatter("{x:g}x")
    axes.set_xlabel("Praetor relative to Consul (higher is better, log scale)")
    axes.axvline(1, color="black", linewidth=1)
    axes.spines[["top", "right"]].set_visible(False)
    figure.savefig(path, metadata={"Date": None})


def summary(rows: list[Row]) -> str:
    """The rows of the README's table, in bold where Praetor is behind."""
    by_label = {row.label: row for row in rows}
    lines = []
    for key, (label, (better, worse)) in SUMMARY.items():
        row = by_label[key]
        ours, theirs = (float(figure.split()[0].removesuffix("/s").replace(",", "")) for figure in (row.praetor, row.other))
        behind = f"**{100 * (max(ours, theirs) / min(ours, theirs) - 1):.0f} % {worse}**"
        lines.append(f"| {label} | {f'{rounded(row.ratio)}x {better}' if row.ratio >= 1 else behind} |\n")
    return "".join(lines)


def releases() -> str:
    """Builds the table rows that compare this release with the previous one and, to show the noise, with itself."""
    last, same = (with_ratio((ROOT / f"bench/results/{name}.md").read_text(), BASELINE_RATIO) for name in ("baseline", "noise"))
    lines = []
    for scenario, figure, label, _ in HEADLINES + WATCHER_RATES:
        if cells := last.get((scenario, figure)):
            noise = same.get((scenario, figure))
            lines.append(f"| {label} | {cells[BASELINE_RATIO]} | {noise[BASELINE_RATIO] if noise else ''} |\n")
    return "".join(lines)


def replace_table(page: Path, header: str, body: str) -> None:
    """Replaces the rows below a table's header."""
    text, found = re.subn(re.escape(header) + r"(\|.*\n)*", header + body, page.read_text())
    if not found:
        raise SystemExit(f"{page} has no table that starts with {header}")
    page.write_text(text)


def main() -> None:
    results = (ROOT / "bench/results/agent.md").read_text()
    page = ROOT / "docs/reference/benchmarks.md"
    for program in COLUMNS:
        rows = headlines(results, program)
        body = "".join(f"| {row.label} | {row.praetor} | {row.other} | {rounded(row.ratio)}x | {row.spread} |\n" for row in rows)
        replace_table(page, f"| Scenario | Praetor | {program} | Ratio | Range |\n|---|--:|--:|--:|--:|\n", body)
    replace_table(page, "| Scenario | Against 0.2.0 | Against itself |\n|---|--:|--:|\n", releases())
    replace_table(ROOT / "README.md", "| Scenario | Praetor is |\n|---|---|\n", summary(headlines(results, "Consul")))
    draw(headlines(results, "Consul"), ROOT / "docs/images/benchmarks.svg")


if __name__ == "__main__":
    main()
