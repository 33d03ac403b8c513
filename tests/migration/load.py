"""Measures the bridge's lag and its load on Consul, with a large catalog."""

import json
import os
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pair import Pair, api, wait_for

INSTANCES = 10
CHANGES = 50
IDLE_S = 30


def check(node: int, instance: int, status: str) -> dict[str, str]:
    return {"Node": f"n{node}", "CheckID": f"c{instance}", "Name": "up", "ServiceID": f"i{instance}", "Status": status}


def fill(nodes: int) -> None:
    """Registers nodes without agents. Each service has 100 instances."""

    def register(node: int) -> None:
        operations: list[object] = [{"Node": {"Verb": "set", "Node": {"Node": f"n{node}", "Address": f"10.0.{node // 250}.{node % 250 + 1}"}}}]
        for instance in range(INSTANCES):
            service = {"ID": f"i{instance}", "Service": f"s{node // 100}-{instance}", "Port": 1000 + instance}
            operations += [{"Service": {"Verb": "set", "Node": f"n{node}", "Service": service}}, {"Check": {"Verb": "set", "Check": check(node, instance, "passing")}}]
        api("old", "PUT", "txn", operations)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(register, range(nodes)))


def usage(pair: Pair, name: str) -> tuple[float, float]:
    """The CPU seconds and resident MiB of a process."""
    fields = Path(f"/proc/{pair.processes[name].pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK"), int(fields[21]) * os.sysconf("SC_PAGESIZE") / 2**20


def idle(pair: Pair, name: str) -> str:
    before = usage(pair, name)[0]
    time.sleep(IDLE_S)
    seconds, mib = usage(pair, name)
    return f"{(seconds - before) / IDLE_S:.1%} of a core, {mib:.0f} MiB"


def sent_bytes() -> int:
    return int(next(line for line in Path("/proc/net/dev").read_text().splitlines() if "lo:" in line).split(":")[1].split()[0])


def lag(source: str, dest: str, node: str, path: str, body: object) -> float:
    """The milliseconds from a write until the other cluster has a critical check on the node, or none."""

    def is_critical() -> bool:
        return "critical" in json.dumps(api(dest, "GET", f"health/node/{node}"))

    was_critical, began = is_critical(), time.monotonic()
    api(source, "PUT", path, body)
    wait_for("the change", lambda: is_critical() != was_critical, 0.002)
    return (time.monotonic() - began) * 1000


def measure(pair: Pair, bridge: str, nodes: int) -> None:
    """`db` runs Praetor, and the bridge is stopped."""
    fill(nodes)
    print(f"| Consul without the bridge | {idle(pair, 'old')} |")
    began = time.monotonic()
    pair.start_bridge(bridge)
    wait_for("the mirror", lambda: len(api("new", "GET", "health/state/passing")) >= nodes * INSTANCES, 1)
    print(f"| Until all instances are mirrored | {time.monotonic() - began:.0f} s |")
    pair.wait_current(bridge)
    print(f"| Consul with the idle bridge | {idle(pair, 'old')} |")
    print(f"| The idle bridge | {idle(pair, bridge)} |")
    before, sent = usage(pair, "old")[0], sent_bytes()
    chosen = [index * nodes // CHANGES for index in range(CHANGES)]
    lags = [lag("old", "new", f"n{node}", "txn", [{"Check": {"Verb": "set", "Check": check(node, 0, "critical")}}]) for node in chosen]
    print(f"| Lag from Consul: median, maximum of {CHANGES} | {statistics.median(lags):.0f} ms, {max(lags):.0f} ms |")
    print(f"| Consul's CPU for each, with the write itself | {(usage(pair, 'old')[0] - before) * 1000 / CHANGES:.0f} ms |")
    print(f"| Bytes for each, with the write and the polling for it | {(sent_bytes() - sent) / CHANGES / 1000:.0f} kB |")
    lags = [lag("db", "old", "db", f"agent/check/{['fail', 'pass'][index % 2]}/up", None) for index in range(CHANGES)]
    print(f"| Lag to Consul, of one check that keeps changing | {statistics.median(lags):.0f} ms, {max(lags):.0f} ms |")
