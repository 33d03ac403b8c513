"""The blind test of `praetor doctor`: injects faults that a seed chooses, and requires the first finding to name each cause and host.

It runs in network, mount and PID namespaces of its own, without a route out. The command gets only an address and a token.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from random import Random
from typing import Any

from faults import FAULTS, Expected, repeating
from world import SERVERS, World, wait_for


def outline(report: dict[str, Any]) -> str:
    return json.dumps([[(one["Kind"], one["Datacenter"], one["Occurrences"]) for one in report["Findings"]], report["Unknown"]])


def wait_healthy(w: World) -> None:
    def is_healthy() -> bool:
        report = w.doctor("c1")
        assert report["Status"] == "passing" and not report["Findings"] and len(report["Datacenters"]) == 2, outline(report)
        return True

    wait_for("healthy federation", is_healthy)


def judge(w: World, rng: Random, expected: Expected) -> None:
    """The verdict must hold twice in a row, so that a passing coincidence does not count."""
    observer = expected.observer or rng.choice([name for name in [*SERVERS, "c1", "g1"] if name not in expected.words])

    def names_cause() -> bool:
        report = w.doctor(observer, expected.token)
        first = report["Findings"][0] if report["Findings"] else {"Kind": "", "Datacenter": "", "Occurrences": []}
        said = json.dumps([first["Datacenter"], first["Occurrences"]])
        assert first["Kind"] == expected.kind and all(word in said for word in expected.words), f"{observer} says {outline(report)}"
        assert expected.status in (None, report["Status"]), f"{observer} exits as {report['Status']}: {outline(report)}"
        return True

    wait_for(f"finding {expected}", lambda: names_cause() and names_cause())


def restart_under_load(w: World) -> None:
    """A rolling restart of the servers raises no alarm, neither in the command nor in the metric."""

    def exported() -> list[str]:
        running = [name for name in [*SERVERS, "c1"] if name in w.processes]
        metrics = "".join(w.api(name, "GET", "agent/metrics?format=prometheus") for name in running).splitlines()
        return [line for line in metrics if line.startswith("consul_doctor_findings") and "notice" not in line and line[-2:] != " 0"]

    def is_calm(name: str) -> bool:
        report, alarms = w.doctor("c1"), exported()
        if report["Status"] in ("warning", "critical") or alarms:
            raise RuntimeError(f"an alarm during the restart of {name}: {outline(report)} {alarms}")
        return report["Status"] == "passing" and not report["Findings"]

    wait_for("end of earlier findings", lambda: not exported())
    with repeating(lambda: w.api("c1", "PUT", "kv/load", 1), 0.02), repeating(lambda: w.api("c2", "GET", "health/service/app-c1"), 0.02):
        for name in SERVERS:
            w.stop(name, signal.SIGTERM)
            wait_for(f"notice of {name}", lambda name=name: not is_calm(name))  # type: ignore[misc]
            w.start(name)
            wait_for(f"return of {name}", lambda name=name: is_calm(name))  # type: ignore[misc]


def check_permissions_and_metric(w: World) -> None:
    """A finding reaches the leader's metric, and only the tokens that may read its node and service."""
    steps = FAULTS["service_token_deleted"](w, Random(0))
    judge(w, Random(0), next(steps))
    for rules, is_shown in [
        ("", False),
        ('operator = "read"\nnode_prefix "" { policy = "read" }', False),
        ('operator = "read"\nservice_prefix "" { policy = "read" }', False),
        ('agent_prefix "" { policy = "read" }\nnode_prefix "" { policy = "read" }', False),
        ('operator = "read"\nnode "c1" { policy = "read" }\nservice "billing" { policy = "read" }', True),
    ]:
        policy = w.api("s1", "PUT", "acl/policy", {"Name": f"p{len(rules)}", "Rules": rules})
        token = w.api("s1", "PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"] if rules else ""
        for name in ("c1", "s2"):
            report = wait_for("report", lambda name=name, token=token: w.doctor(name, token))  # type: ignore[misc]
            assert ("billing" in json.dumps(report)) == is_shown and report["Status"] != "passing", f"{rules}: {outline(report)}"
    assert "findings" not in json.dumps(w.api("s1", "GET", "agent/members"))
    series = 'consul_doctor_findings{kind="service-token-denied",severity="warning"} 1'
    wait_for("metric", lambda: any(series in w.api(name, "GET", "agent/metrics?format=prometheus") for name in SERVERS))
    next(steps, None)


def run(w: World, seed: int, names: list[str], *, is_whole: bool) -> None:
    wait_healthy(w)
    line = "Healthy: dc2 (servers: 1, agents: 2), dc1 (servers: 3, agents: 6).\n"
    wait_for(line, lambda: w.run("praetor", "doctor", *w.flags("g2"), f"-token={w.token}") == line)
    for check in [check_permissions_and_metric, restart_under_load] if is_whole else []:
        check(w)
        wait_healthy(w)
        print(f"ok: {check.__name__}")
    for name in names:
        rng, began = Random(f"{seed} {name}"), time.monotonic()
        print(f"{name}: ", end="")
        for expected in FAULTS[name](w, rng):
            judge(w, rng, expected)
            print(f"{expected.kind} after {time.monotonic() - began:.0f} s")
        wait_healthy(w)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("praetor", type=Path)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--count", type=int, default=len(FAULTS), help="how many of the faults the seed chooses")
    parser.add_argument("--fault", action="append", choices=FAULTS, help="inject only this fault")
    args = parser.parse_args()
    if os.getpid() != 1:
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        with tempfile.TemporaryDirectory(prefix="doctor") as directory:
            return subprocess.run([*unshare, sys.executable, "-Bu", *sys.argv], env=os.environ | {"DOCTOR_ROOT": directory}, check=False).returncode
    root = Path(os.environ["DOCTOR_ROOT"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    try:
        names = args.fault or Random(args.seed).sample(sorted(FAULTS), args.count)
        run(World(args.praetor.resolve(), root), args.seed, names, is_whole=not args.fault)
    except (RuntimeError, AssertionError):
        for log in sorted(root.glob("*.log")):
            print(f"== {log.name}\n{log.read_text(errors='replace')[-700:]}")
        raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
