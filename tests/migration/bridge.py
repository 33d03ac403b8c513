"""Follows docs/how-to/migration-bridge.md: moves a host and back, and kills the bridge and Consul. CONSUL may be Praetor too.

It runs in network and PID namespaces of its own, without a route out.
"""

import argparse
import math
import os
import signal
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path

from finish import forward_and_finish
from interrupted import interrupt
from load import measure
from pair import Pair, api, request, wait_for
from steps import (
    METRICS,
    OTHER,
    PORTS,
    Greeter,
    findings,
    healthy,
    intend,
    mirrors,
    move,
    reaches_other,
    run_host,
    set_up,
)


def fetch(bridge: str, path: str) -> tuple[int, str]:
    try:
        with urllib.request.urlopen(f"http://{METRICS[bridge]}/{path}", timeout=30) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def metrics(bridge: str) -> dict[str, float]:
    samples = [line.split() for line in fetch(bridge, "metrics")[1].splitlines() if not line.startswith("#")]
    return {name.removeprefix("praetor_bridge_"): float(value) for name, value in samples}


def failures(bridge: str, part: str) -> float:
    return metrics(bridge)[f'failures_total{{part="{part}"}}']


def add_rule(rule: str) -> Callable[[], object]:
    """Adds to the bridge's policy. Returns a function that undoes that."""
    policy = api("old", "GET", "acl/policy/name/bridge")

    def write(rules: str) -> object:
        return api("old", "PUT", f"acl/policy/{policy['ID']}", {"Name": "bridge", "Rules": rules})

    write(f"{policy['Rules']}\n{rule}")
    wait_for("the rule's copy", lambda: rule in api("new", "GET", "acl/policy/name/bridge")["Rules"])
    return lambda: write(policy["Rules"])


def reports_its_lag(pair: Pair) -> None:
    """One service cannot be mirrored for a while."""
    pair.wait_current("first")
    assert [fetch(bridge, "ready") for bridge in METRICS] == [(200, "Current\n"), (200, "Standing by\n")]
    active, standby = metrics("first"), metrics("second")
    assert [active[name] for name in ("leader", "current", "copy_in_sync")] == [1, 1, 1] and active["lag_seconds"] < 10, active
    assert (standby["leader"], standby["current"]) == (0, 0) and "lag_seconds" not in standby, standby
    before = failures("first", "mirror")
    undo = add_rule('service "late" { policy = "read" }')
    api("web", "PUT", "agent/service/register", {"Name": "late"})
    wait_for("a failing probe", lambda: fetch("first", "ready") == (503, "Not current\n"))
    behind = metrics("first")
    assert (behind["leader"], behind["current"]) == (1, 0) and 10 < behind["lag_seconds"] < math.inf, behind
    assert failures("first", "mirror") > before
    undo()
    wait_for("no lag", lambda: metrics("first")["lag_seconds"] == 0 and fetch("first", "ready")[0] == 200)
    assert healthy("db", "late") == ["web"]


def changes_cross() -> None:
    for host, other in OTHER.items():
        for verb, expected in [("fail", []), ("pass", [host])]:
            api(host, "PUT", f"agent/check/{verb}/up")
            wait_for(f"{verb} of {host}", lambda host=host, other=other, expected=expected: healthy(other, host) == expected)  # type: ignore[misc]
    intend("deny")
    wait_for("the denial on the moved host", lambda: not reaches_other("web"))
    intend("allow")
    wait_for("the calls", lambda: all(reaches_other(host) for host in PORTS))
    token = api("old", "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "x"}]})
    wait_for("the token", lambda: request("new", "GET", "acl/token/self", token=token["SecretID"])[0] == 200)
    api("old", "DELETE", f"acl/token/{token['AccessorID']}")
    wait_for("its end", lambda: request("new", "GET", "acl/token/self", token=token["SecretID"])[0] == 403)
    api("old", "PUT", "kv/setting", 1)
    wait_for("the key", lambda: api("db", "GET", "kv/setting?raw") == 1)


def follows_a_restore_in_consul(pair: Pair) -> None:
    def register(status: str) -> None:
        check = {"CheckID": "c", "Name": "c", "Status": status, "Output": "\u00e9" * 100_000}
        api("old", "PUT", "catalog/register", {"Node": "restored", "Address": "127.0.0.1", "Check": check})

    def mirrored(status: str) -> bool:
        return [(check["Status"], len(check["Output"])) for check in api("new", "GET", "health/node/restored")] == [(status, 2048)]

    register("critical")
    pair.shell('consul snapshot save -http-addr="$OLD" earlier.snap')
    register("passing")
    api("old", "PUT", "kv/later", 1)
    wait_for("the later state", lambda: mirrored("passing") and api("new", "GET", "kv/later"))
    pair.shell('consul snapshot restore -http-addr="$OLD" earlier.snap')
    wait_for("the earlier state", lambda: mirrored("critical") and request("new", "GET", "kv/later")[0] == 404)


def consul_owns_the_rest() -> None:
    for method, path, body in [
        ("PUT", "kv/setting", 2),
        ("DELETE", "kv/setting", None),
        ("PUT", "txn", [{"KV": {"Verb": "delete", "Key": "setting"}}]),
        ("PUT", "session/create", {}),
        ("PUT", "config", {"Kind": "service-defaults", "Name": "db"}),
        ("PUT", "config-txn", {"Entries": [{"Kind": "service-defaults", "Name": "db"}]}),
        ("PUT", "connect/intentions/exact?source=a&destination=b", {"Action": "allow"}),
        ("PUT", "acl/token", {}),
        ("POST", "query", {"Name": "q", "Service": {"Service": "db"}}),
        ("PUT", "namespace", {"Name": "team"}),
    ]:
        status, text = request("db", method, path, body)
        assert status in (400, 500) and "Consul owns this data" in text, f"{method} {path}: {status} {text}"
    assert api("db", "PUT", "txn", [{"KV": {"Verb": "get", "Key": "setting"}}])["Results"]


def stays_idle() -> None:
    def indexes() -> list[str]:
        return [api(server, "GET", "agent/self")["Stats"]["raft"]["last_log_index"] for server in ("old", "new")]

    def is_idle() -> bool:
        before = indexes()
        # The observed time, which spans two renewals.
        time.sleep(5)
        return indexes() == before

    wait_for("idle clusters", is_idle)


def repairs_a_restore(pair: Pair) -> None:
    """A backup of Praetor revives a token, and Consul changes nothing afterwards."""
    token = api("old", "PUT", "acl/token", {})
    wait_for("the token", lambda: request("new", "GET", "acl/token/self", token=token["SecretID"])[0] == 200)
    pair.shell('praetor snapshot save -http-addr="$NEW" backup.snap')
    api("old", "DELETE", f"acl/token/{token['AccessorID']}")
    wait_for("its end", lambda: request("new", "GET", "acl/token/self", token=token["SecretID"])[0] == 403)
    assert "restored" not in pair.log("second")
    pair.shell('praetor snapshot restore -http-addr="$NEW" backup.snap')
    wait_for("a new start", lambda: "a snapshot was restored" in pair.log("second"))
    pair.wait_current("second")
    assert request("new", "GET", "acl/token/self", token=token["SecretID"])[0] == 403


def fails_over(pair: Pair) -> None:
    api("web", "PUT", "agent/service/register", {"Name": "brief"})
    wait_for("the service", lambda: healthy("db", "brief"))
    pair.stop("first")
    api("web", "PUT", "agent/service/deregister/brief")
    pair.wait_current("second")
    wait_for("its removal", lambda: not healthy("db", "brief"))


def move_back_after_a_crash(pair: Pair) -> None:
    pair.stop("db-sidecar")
    pair.stop("db")
    wait_for("the failure", lambda: not healthy("web", "db"))
    run_host(pair, "db", "old")
    wait_for("db in Praetor", lambda: "db" in mirrors("new") and healthy("new", "db") == ["db"] and "db" not in mirrors("old"))
    assert "db" not in [member["Name"] for member in api("new", "GET", "agent/members")]
    pair.stop("db", signal.SIGTERM)
    wait_for("its removal", lambda: "db" not in mirrors("new"))


def deletes_nothing_in_doubt(pair: Pair) -> None:
    """The bridge first cannot see a node, and then finds a Consul that has lost its data."""
    undo = add_rule('node "web" { policy = "deny" }')
    api("old", "PUT", "catalog/register", {"Node": "other", "Address": "10.0.0.1"})
    wait_for("the complaint", lambda: "ACLs hide" in pair.state("second"))
    wait_for("the finding", lambda: "bridge-failing" in findings(), 1)
    assert metrics("second")["lag_seconds"] == math.inf and failures("second", "watch") > 0
    undo()
    pair.wait_current("second")
    pair.stop("web")
    pair.stop("old")
    wait_for("the loss of the lock", lambda: fetch("second", "ready") == (503, "Not bridging\n"))
    assert metrics("second")["leader"] == 0 and failures("second", "lock") > 0
    pair.start("old", "old")
    api("old", "PUT", "acl/token", {"SecretID": (pair.root / "bridge.token").read_text().strip(), "Policies": [{"Name": "global-management"}]})
    assert pair.processes.pop("second").wait(120) == 1
    assert "delete node web" not in pair.log("second") and "web" in mirrors("new") and api("new", "GET", "kv/setting?raw") == 1


def run(pair: Pair, nodes: int, keys: int | None, *, interrupts: bool) -> None:
    for port in PORTS.values():
        threading.Thread(target=socketserver.TCPServer(("127.0.0.1", port), Greeter).serve_forever, daemon=True).start()
    set_up(pair)
    move(pair)
    if interrupts:
        interrupt(pair)
        return
    if keys is not None:
        forward_and_finish(pair, keys)
        return
    if nodes:
        for bridge in ("second", "first"):
            pair.stop(bridge, signal.SIGTERM)
        measure(pair, "first", nodes)
        return
    changes_cross()
    consul_owns_the_rest()
    stays_idle()
    for part in (reports_its_lag, follows_a_restore_in_consul, fails_over, repairs_a_restore, move_back_after_a_crash, deletes_nothing_in_doubt):
        part(pair)
        print(f"ok: {part.__name__}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("praetor", type=Path)
    parser.add_argument("consul", type=Path)
    parser.add_argument("--measure", type=int, default=0, metavar="NODES", help="measure the bridge with this many nodes of 10 instances")
    parser.add_argument("--finish", type=int, metavar="KEYS", help="forward to a Consul with this many keys, finish, and print the pause")
    parser.add_argument("--interrupt", action="store_true", help="finish in spite of mistakes and failures")
    args = parser.parse_args()
    if os.getpid() != 1:
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        with tempfile.TemporaryDirectory(prefix="bridge") as directory:
            return subprocess.run([*unshare, sys.executable, "-Bu", *sys.argv], env=os.environ | {"BRIDGE_ROOT": directory}, check=False).returncode
    root = Path(os.environ["BRIDGE_ROOT"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    try:
        run(Pair(args.praetor.resolve(), args.consul.resolve(), root, args.measure), args.measure, args.finish, interrupts=args.interrupt)
    except (RuntimeError, AssertionError, subprocess.TimeoutExpired):
        for log in sorted(root.glob("*.log")):
            print(f"== {log.name}\n{log.read_text(errors='replace')[-1000:]}")
        raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
