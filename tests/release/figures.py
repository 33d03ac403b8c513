"""Chooses the figures that the pages show from the output of `bench`, and names them."""

import re
from collections.abc import Sequence
from typing import NamedTuple

from pages import Failure, rows_of, table


class Figure(NamedTuple):
    """A scenario and a figure as the benchmark prints them, then their label and unit in the manual."""

    scenario: str
    figure: str
    label: str
    unit: str


def named(*rows: tuple[str, str, str, str]) -> list[Figure]:
    """Gives the fields their names."""
    return [Figure(*row) for row in rows]


AGENT = named(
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
    ("T10", "s", "Server start to first write", " s"),
    ("T12 default", "s", "Leader failover, default settings", " s"),
    ("T11", "server MiB", "Idle server memory", " MiB"),
    ("T11", "client MiB", "Idle client memory, 20 services", " MiB"),
    ("T11", "binary MiB", "Binary size", " MiB"),
)

CLIENT = named(
    ("CLIENT dns10", "per s", "DNS, 10 instances", "/s"),
    ("CLIENT dns1000", "per s", "DNS, 1,000 instances", "/s"),
    ("CLIENT nx", "per s", "DNS, 2,000 names that do not exist", "/s"),
    ("CLIENT health", "per s", "Health queries, 1,000 instances", "/s"),
    ("CLIENT stale", "per s", "Stale health queries, 10 instances", "/s"),
    ("CLIENT wake", "ms to the last", "One change to 100 watchers of 1,000 instances", " ms"),
    ("CLIENT bytes", "KB from the servers", "Bytes from the servers for 20 changes, 5 watchers", " KB"),
    ("CLIENT get", "per s", "KV reads", "/s"),
    ("CLIENT put", "per s", "KV writes", "/s"),
    ("CLIENT one", "per s", "KV reads, 1 connection", "/s"),
    ("CLIENT leader", "per s", "The same with the leader as the agent's server", "/s"),
)

SNAPSHOTS = named(
    ("SNAP", "save s", "Saving 1 GB", " s"),
    ("SNAP", "restore s", "Restoring it", " s"),
    ("SNAP", "longest write ms during the restore", "Longest write meanwhile", " ms"),
    ("SNAP", "most RSS MiB during the restore", "Peak memory meanwhile", " MiB"),
    ("IMPORT", "restore s", "Restoring a Consul snapshot of 1 GB into an empty server", " s"),
    ("IMPORT", "most RSS MiB", "Peak memory of that", " MiB"),
)

PEERING = named(
    *(
        (scenario, figure, f"{shape}: {label}", unit)
        for scenario, shape in (("P1", "1,000 services"), ("P2", "One service"))
        for figure, label, unit in (
            ("s to the first sync", "first sync", " s"),
            ("peak MiB, importer", "importer's peak memory", " MiB"),
            ("ms for one change, median", "one change", " ms"),
        )
    )
)

SCALE = named(
    ("T14", "RSS MiB", "Memory of a server with 10,000 nodes and 172,000 instances", " MiB"),
    ("T15", "s to detect, median", "5 of 63 agents killed, until all know", " s"),
    ("NOISY", "p99 µs alone", "Other clients' p99 alone", " µs"),
    ("NOISY", "p99 µs, no limit", "The same beside a flood", " µs"),
    ("NOISY", "p99 µs, limit per token", "The same with a rate limit per token", " µs"),
    ("MESH10K", "RSS KiB per proxy", "Memory for each of 10,000 proxies", " KiB"),
    ("MESH10K", "ms from a registration to the last proxy", "Sending an endpoint to them", " ms"),
    ("DEPLOY 100", "servers' CPU ms per change", "A change that 200 client agents watch: servers' CPU time", " ms"),
    ("DEPLOY 100", "KB from the servers per change", "Its bytes from the servers", " KB"),
    ("DEPLOY 100", "anonymous MiB of an agent", "Anonymous memory of such an agent", " MiB"),
)

# The README's headlines: the first figure of a scenario with this unit, its label, and the words for a ratio above and below 1.
FASTER, SMALLER = ("faster", "slower"), ("smaller", "larger")
SUMMARY = [
    ("T1 default", "/s", "KV reads, 1 server, 64 connections", FASTER),
    ("T4 64", "/s", "KV writes, 3 servers, 64 connections", FASTER),
    ("T4 1", "/s", "KV writes, 3 servers, 1 connection", FASTER),
    ("T9 A3", "/s", "DNS queries, one question repeated", FASTER),
    ("CLIENT get", "/s", "Through a client agent: KV reads, 64 connections", FASTER),
    ("CLIENT one", "/s", "Through a client agent: KV reads, 1 connection", FASTER),
    ("CLIENT dns10", "/s", "Through a client agent: DNS, one question repeated", FASTER),
    ("T12 default", " s", "Leader failover, each with its default timeouts", FASTER),
    ("T11", " MiB", "Memory of an idle server", SMALLER),
    ("MESH", " KiB", "Memory per connected proxy", SMALLER),
]

# The column that holds each program's figure in the output. The next column holds the ratio.
OURS = 3
COLUMNS = {"Consul": 4, "etcd": 6, "baseline": 8}


def rounded(value: float) -> str:
    """Formats a number with three significant digits and thousands separators."""
    return f"{float(f'{value:.3g}'):,.10g}"


def numbers(cell: str) -> list[float]:
    """The median of a cell, and then its range if it has one."""
    return [float(number) for number in re.findall(r"[\d.]+", cell)]


def cells_of(output: str, figure: Figure) -> list[str]:
    """The row of a figure."""
    for cells in rows_of(output):
        if cells[:1] + cells[2:3] == [figure.scenario, figure.figure]:
            return cells
    raise Failure(f"the output lacks {figure.figure!r} of {figure.scenario}")


def ratios(output: str, figure: Figure, program: str) -> list[float]:
    """Above 1 favours Praetor. Empty if the other program has no figure, or 0."""
    other, ratio = cells_of(output, figure)[COLUMNS[program] :][:2]
    return numbers(ratio) if any(numbers(other)[:1]) else []


def shown(cell: str, unit: str) -> str:
    """A median with its unit."""
    return rounded(numbers(cell)[0]) + unit if any(numbers(cell)[:1]) else "none"


def comparison(output: str, chosen: Sequence[Figure], program: str = "Consul") -> str:
    """A table of Praetor against another program. etcd has only the scenarios that it can run."""
    rows = []
    for figure in chosen:
        cells, found = cells_of(output, figure), [rounded(round(one, 0 if one > 20 else 1 if one > 1.1 else 2)) for one in ratios(output, figure, program)]
        if found or program == "Consul":
            spread = " to ".join(found[1:]) if len(set(found[1:])) > 1 else ""
            rows.append([figure.label, shown(cells[OURS], figure.unit), shown(cells[COLUMNS[program]], figure.unit), "".join(found[:1]) + "x" * bool(found), spread])
    return table(["Scenario", "Praetor", program, "Ratio", "Range"], rows)


def alone(output: str, chosen: Sequence[Figure]) -> str:
    """A table of Praetor's figures."""
    return table(["Scenario", "Result"], ([figure.label, shown(cells_of(output, figure)[OURS], figure.unit)] for figure in chosen))


def summary(output: str) -> str:
    """The README's table, in bold where Praetor is behind."""
    rows = []
    for scenario, unit, label, (better, worse) in SUMMARY:
        figure = next(one for one in AGENT + CLIENT if (one.scenario, one.unit) == (scenario, unit))
        if not (found := ratios(output, figure, "Consul")):
            raise Failure(f"Consul has no figure for {scenario}")
        ratio = found[0]
        behind = f"**{100 * (1 / ratio - 1):.0f} % {worse}**"
        rows.append([label, f"{rounded(round(ratio, 1))}x {better}" if ratio >= 1.05 else behind if ratio < 0.995 else "level"])
    return table(["Scenario", "Praetor is"], rows)


def regressions(output: str) -> list[str]:
    """The headline figures that are over 20 % worse than the baseline's in every round."""
    measured = {cells[0] for cells in rows_of(output)}
    best = {figure.label: max(ratios(output, figure, "baseline"), default=0) for figure in AGENT if figure.scenario in measured}
    if not best:
        raise Failure("the output has no headline figure")
    return [label for label, ratio in best.items() if ratio < 0.8]
