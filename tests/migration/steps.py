"""The first steps of docs/how-to/migration-bridge.md, with two hosts whose services call each other."""

import json
import signal
import socket
import socketserver

from pair import ADDRESSES, Pair, api, request, wait_for

PORTS = {"web": 9001, "db": 9002}
OTHER = {"web": "db", "db": "web"}
METRICS = {"first": "127.0.0.1:9501", "second": "127.0.0.1:9502"}


class Greeter(socketserver.BaseRequestHandler):
    def handle(self) -> None:
        self.request.sendall(b"hello")


def run_host(pair: Pair, host: str, cluster: str) -> None:
    """Starts the agent, a service of the host's name and its sidecar."""
    pair.start(host, cluster)
    port = PORTS[host]
    proxy = {"Upstreams": [{"DestinationName": OTHER[host], "LocalBindPort": port + 100}]}
    sidecar = {"Port": port + 200, "Proxy": proxy, "Checks": [{"Name": "runs", "TTL": "1h", "Status": "passing"}]}
    check = {"CheckID": "up", "TTL": "1h", "Status": "passing"}
    api(host, "PUT", "agent/service/register", {"Name": host, "Port": port, "Check": check, "Connect": {"SidecarService": sidecar}})
    program = "consul" if cluster == "old" else "praetor"
    pair.spawn(f"{host}-sidecar", f"exec {program} connect proxy -sidecar-for {host} -http-addr=http://{ADDRESSES[host]}:8500")


def reaches_other(host: str) -> bool:
    with socket.create_connection(("127.0.0.1", PORTS[host] + 100), 5) as connection:
        try:
            return connection.recv(5) == b"hello"
        except ConnectionResetError:
            return False


def healthy(asked: str, service: str) -> list[str]:
    return [row["Node"]["Node"] for row in api(asked, "GET", f"health/service/{service}?passing")]


def mirrors(server: str) -> set[str]:
    return {node["Node"] for node in api(server, "GET", "catalog/nodes") if "praetor-mirror-of" in (node["Meta"] or {})}


def intend(action: str) -> None:
    for host, other in OTHER.items():
        api("old", "PUT", "config", {"Kind": "service-intentions", "Name": host, "Sources": [{"Name": other, "Action": action}]})


def findings() -> list[str]:
    return [one["Kind"] for one in api("new", "GET", "operator/doctor")["Findings"]]


def refuses(pair: Pair, why: str) -> None:
    pair.start_bridge("refused")
    assert pair.processes.pop("refused").wait(60) == 1 and why in pair.log("refused"), pair.log("refused")


def start_monitored(pair: Pair, bridge: str) -> None:
    pair.env["BRIDGE_OPTIONS"] = f"-metrics-addr={METRICS[bridge]}"
    pair.start_bridge(bridge)
    del pair.env["BRIDGE_OPTIONS"]


def set_up(pair: Pair) -> None:
    pair.start("old", "old")
    intend("allow")
    for host in PORTS:
        run_host(pair, host, "old")
    wait_for("db", lambda: healthy("old", "db"))
    session = api("old", "PUT", "session/create", {"NodeChecks": []})["ID"]
    api("old", "PUT", "kv/gone", 1)
    assert "needs this policy" in pair.step("check")
    pair.step("pair")
    pair.step("start")
    pair.start("new", "new")
    api("new", "PUT", "acl/token", {"SecretID": (token := (pair.root / "bridge.token").read_text().strip()), "Policies": [{"Name": "global-management"}]})
    refuses(pair, "praetor-migrate/bridge/id is missing")
    pair.step("restore")
    refuses(pair, "accepts other writers")
    pair.configure("new", "new", migration_bridge=token)
    api("new", "PUT", "agent/reload")
    api("old", "DELETE", "kv/gone")
    start_monitored(pair, "first")
    pair.wait_current("first")
    start_monitored(pair, "second")
    wait_for("standby", lambda: pair.state("second").startswith("Standing by"))
    wait_for("mirrors", lambda: mirrors("new") == {"old", "web", "db"} and mirrors("old") == {"new"})
    assert [healthy(server, "consul") for server in ("old", "new")] == [["old"], ["new"]]
    assert request("new", "GET", "kv/gone")[0] == 404
    assert request("new", "PUT", f"session/renew/{session}")[0] == 404, "a restored session can be renewed beside Consul's"
    wait_for("health", lambda: not findings())


def move(pair: Pair) -> None:
    pair.stop("db-sidecar")
    pair.stop("db", signal.SIGTERM)
    run_host(pair, "db", "new")
    wait_for("db in Consul", lambda: "db" in mirrors("old") and healthy("web", "db") == ["db"] and "db" not in mirrors("new"))
    for host, other in OTHER.items():
        wait_for(f"a call from {host}", lambda host=host: reaches_other(host))  # type: ignore[misc]
        assert pair.shell(f"dig +short -p 8600 @{ADDRESSES[host]} {other}.service.consul").strip() == ADDRESSES[other]
    status = json.loads(pair.shell('praetor migrate status -http-addr="$NEW" -format=json || [ $? = 2 ]'))
    assert {one["Node"]: one["State"] for one in status["Hosts"]} == {"web": "remaining", "db": "moved", "new": "moved", "old": "remaining"}, status
