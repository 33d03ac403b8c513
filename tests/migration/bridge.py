"""Follows docs/how-to/migration-bridge.md: moves a host and back, and kills the bridge and Consul. CONSUL may be Praetor too.

It runs in network and PID namespaces of its own, without a route out.
"""

import argparse
import os
import signal
import socketserver
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

from finish import forward_and_finish
from load import measure
from pair import Pair, api, request, wait_for
from steps import (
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
    policy = api("old", "GET", "acl/policy/name/bridge")
    api("old", "PUT", f"acl/policy/{policy['ID']}", {"Name": "bridge", "Rules": policy["Rules"] + '\nnode "web" { policy = "deny" }'})
    api("old", "PUT", "catalog/register", {"Node": "other", "Address": "10.0.0.1"})
    wait_for("the complaint", lambda: "ACLs hide" in pair.state("second"))
    wait_for("the finding", lambda: "bridge-failing" in findings(), 1)
    api("old", "PUT", f"acl/policy/{policy['ID']}", {"Name": "bridge", "Rules": policy["Rules"]})
    pair.wait_current("second")
    pair.stop("web")
    pair.stop("old")
    pair.start("old", "old")
    api("old", "PUT", "acl/token", {"SecretID": (pair.root / "bridge.token").read_text().strip(), "Policies": [{"Name": "global-management"}]})
    assert pair.processes.pop("second").wait(120) == 1
    assert "delete node web" not in pair.log("second") and "web" in mirrors("new") and api("new", "GET", "kv/setting?raw") == 1


def run(pair: Pair, nodes: int, keys: int | None) -> None:
    for port in PORTS.values():
        threading.Thread(target=socketserver.TCPServer(("127.0.0.1", port), Greeter).serve_forever, daemon=True).start()
    set_up(pair)
    move(pair)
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
    for part in (fails_over, move_back_after_a_crash, deletes_nothing_in_doubt):
        part(pair)
        print(f"ok: {part.__name__}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("praetor", type=Path)
    parser.add_argument("consul", type=Path)
    parser.add_argument("--measure", type=int, default=0, metavar="NODES", help="measure the bridge with this many nodes of 10 instances")
    parser.add_argument("--finish", type=int, metavar="KEYS", help="forward to a Consul with this many keys, finish, and print the pause")
    args = parser.parse_args()
    if os.getpid() != 1:
        unshare = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
        with tempfile.TemporaryDirectory(prefix="bridge") as directory:
            return subprocess.run([*unshare, sys.executable, "-Bu", *sys.argv], env=os.environ | {"BRIDGE_ROOT": directory}, check=False).returncode
    root = Path(os.environ["BRIDGE_ROOT"])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    try:
        run(Pair(args.praetor.resolve(), args.consul.resolve(), root, args.measure), args.measure, args.finish)
    except (RuntimeError, AssertionError, subprocess.TimeoutExpired):
        for log in sorted(root.glob("*.log")):
            print(f"== {log.name}\n{log.read_text(errors='replace')[-1000:]}")
        raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
