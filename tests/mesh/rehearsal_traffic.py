"""Sends continuous requests during a migration, and measures their outages."""

import itertools
import socket
import struct
import threading
import time
from collections import Counter
from typing import TYPE_CHECKING

from peer_cluster import until

if TYPE_CHECKING:
    from collections.abc import Callable

    from rehearsal_hosts import Host

INTERVAL = 0.1


class Probe:
    """Repeats a request until it is stopped. The request returns an outcome, and `good` tells whether that is a success."""

    def __init__(self, request: Callable[[], str], good: Callable[[str], bool]) -> None:
        self.request, self.good = request, good
        self.results: list[tuple[float, str]] = []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.repeat, daemon=True)
        self.thread.start()

    def repeat(self) -> None:
        while not self.stopping.wait(INTERVAL):
            outcome = self.request()
            self.results.append((time.monotonic(), outcome))

    def stop(self) -> None:
        self.stopping.set()
        self.thread.join()

    def failures(self) -> Counter[str]:
        return Counter(outcome for _, outcome in self.results if not self.good(outcome))

    def pause(self) -> float:
        """The longest time between two successes."""
        return max(b - a for a, b in itertools.pairwise(at for at, outcome in self.results if self.good(outcome)))


def settle(probes: list[Probe], expected: str = "") -> None:
    """Waits until each probe has had three new consecutive successes whose outcome contains the given text."""
    starts = {probe: len(probe.results) for probe in probes}

    def unsettled() -> list[list[str]]:
        latest = {probe: [outcome for _, outcome in probe.results[start:][-3:]] for probe, start in starts.items()}
        return [seen for probe, seen in latest.items() if sum(probe.good(o) and expected in o for o in seen) < 3]

    until(f"requests succeed {expected}", unsettled, lambda outcomes: not outcomes)


def resolve(host: Host, name: str, timeout: float) -> str:
    """The first address in the local agent's DNS answer, or what went wrong."""
    question = b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0\0\1\0\1"
    with host.inside(), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(timeout)
        try:
            udp.connect(("127.0.0.1", 8600))
            udp.send(struct.pack("!6H", 1, 0x100, 1, 0, 0, 0) + question)
            reply = udp.recv(4096)
        except OSError as error:
            return type(error).__name__
    # Find an A record by its type and class bytes. The address follows the 4-byte TTL and the 2-byte length.
    records = reply[12 + len(question) :]
    at = records.find(b"\0\1\0\1")
    return socket.inet_ntoa(records[at + 10 : at + 14]) if reply[7] and at >= 0 else f"no answer, code {reply[3] & 15}"


class Writer:
    """Writes numbered keys through a host's agent, and remembers which were acknowledged."""

    def __init__(self, host: Host, prefix: str, timeout: float) -> None:
        self.host, self.prefix, self.timeout = host, prefix, timeout
        self.numbers = itertools.count()
        self.acknowledged: set[str] = set()

    def __call__(self) -> str:
        key = f"{self.prefix}/{next(self.numbers)}"
        answer = self.host.request("PUT", f"kv/{key}", b"x", self.timeout)
        if answer.status == 200:
            self.acknowledged.add(key)
        return str(answer.status)

    def missing_at(self, host: Host) -> set[str]:
        """The acknowledged keys that are missing when read through the agent on `host`."""
        return self.acknowledged - set(host.api("GET", f"kv/{self.prefix}/?keys"))


def table(columns: dict[str, dict[str, list[Probe]]]) -> str:
    """Formats the migration guide's table: the longest pause and the failures per kind of request and migration path."""

    def cell(probes: list[Probe]) -> str:
        failed, sent = sum(p.failures().total() for p in probes), sum(len(p.results) for p in probes)
        return f"{max(p.pause() for p in probes):.1f} s, {failed} of {sent} failed"

    kinds = next(iter(columns.values()))
    rows = [["Requests", *columns], *([kind, *(cell(column[kind]) for column in columns.values())] for kind in kinds)]
    lines = [f"| {' | '.join(row)} |" for row in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]])
