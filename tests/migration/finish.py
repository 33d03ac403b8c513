"""Forwards requests to Consul, and then takes its data over while a client writes, holds a lock and watches."""

import base64
import json
import signal
import subprocess
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from pair import ADDRESSES, ROOT, Pair, api, request, wait_for
from steps import findings, healthy, mirrors, run_host

OPERATIONS_MAX = 64


def set_addresses(pair: Pair, addresses: list[str]) -> None:
    settings = {"consul_addresses": addresses, "ca_file": pair.env["CONSUL_CACERT"]}
    (pair.root / "new.d/forward.json").write_text(json.dumps({"migration": settings}))
    api("new", "PUT", "agent/reload")


def forward(pair: Pair) -> None:
    fails(pair, "no migration.consul_addresses")
    set_addresses(pair, ["https://127.0.9.9:8501", pair.env["OLD"]])
    assert api("db", "GET", "operator/migration")["Phase"] == "forwarding"
    wait_for("a restart of the bridge", lambda: "another phase" in pair.log("first"))
    wait_for("a bridge", lambda: "Current" in (pair.state("first"), pair.state("second")))


def fails(pair: Pair, why: str) -> str:
    done = subprocess.run(["praetor", "migrate", "finish", f"-http-addr={ADDRESSES['db']}:8500"], env=pair.env, capture_output=True, text=True, check=False)
    assert done.returncode == 1 and why in done.stderr, done.stderr
    return done.stderr


def watch(host: str, key: str, index: int) -> tuple[int, object]:
    asked = urllib.request.Request(f"http://{ADDRESSES[host]}:8500/v1/kv/{key}?raw&index={index}&wait=2m", headers={"X-Consul-Token": ROOT})
    with urllib.request.urlopen(asked, timeout=150) as answer:
        return int(answer.headers["X-Consul-Index"]), json.loads(answer.read())


def shares_keys_and_locks() -> None:
    for writer, reader in [("db", "web"), ("web", "db"), ("new", "db")]:
        assert api(writer, "PUT", "kv/a%20b%3F/c", writer) is True
        assert api(reader, "GET", "kv/a%20b%3F/c?raw") == writer
    with ThreadPoolExecutor(1) as pool:
        woken = pool.submit(watch, "db", "a%20b%3F/c", watch("db", "a%20b%3F/c", 0)[0])
        api("web", "PUT", "kv/a%20b%3F/c", "next")
        assert woken.result()[1] == "next"
    sessions = {host: api(host, "PUT", "session/create", {"LockDelay": "1ms"})["ID"] for host in ("db", "web")}
    assert [api(host, "PUT", f"kv/lock?acquire={session}") for host, session in sessions.items()] == [True, False]
    (shown,) = api("db", "PUT", f"session/renew/{sessions['db']}")
    assert (shown["Node"], shown["NodeChecks"]) == ("db", ["serfHealth"]), shown
    assert api("db", "PUT", "txn", [{"KV": {"Verb": "check-session", "Key": "lock", "Session": sessions["db"]}}])["Results"]
    for session in sessions.values():
        api("db", "PUT", f"session/destroy/{session}")
    assert request("db", "PUT", f"session/renew/{sessions['db']}")[0] == 404


def keeps_access_rules() -> None:
    api("db", "PUT", "acl/policy", {"Name": "one", "Rules": 'key "one" { policy = "write" }'})
    token = api("db", "PUT", "acl/token", {"Policies": [{"Name": "one"}]})["SecretID"]
    assert [request(host, "GET", "acl/token/self", token=token)[0] for host in ("old", "new")] == [200, 200]
    assert [request("db", "PUT", f"kv/{key}", 1, token=caller)[0] for key, caller in [("one", token), ("two", token), ("one", "")]] == [200, 403, 403]
    with urllib.request.urlopen(f"http://{ADDRESSES['db']}:8500/v1/session/list", timeout=30) as anonymous:
        assert "X-Consul-Results-Filtered-By-ACLs" not in anonymous.headers
    api("db", "PUT", "config", {"Kind": "service-defaults", "Name": "x"})
    assert api("old", "GET", "config/service-defaults/x") and api("db", "GET", "config/service-defaults/x")
    mixed = [{"KV": {"Verb": "set", "Key": "k"}}, {"Node": {"Verb": "get", "Node": {"Node": "db"}}}]
    exact = "connect/intentions/exact?destination=x&source="
    for source in ("Default/web", "default/default/web", "*/*"):
        api("db", "PUT", exact + source, {"Action": "deny"})
        assert api("old", "GET", "config/service-intentions/x")["Sources"][0]["Name"] == source.rpartition("/")[2]
        api("db", "DELETE", exact + source)
    assert request("db", "GET", f"{exact}peer:other/web")[0] == 404
    foreign = [("PUT", exact + source, {"Action": "allow"}) for source in ("team/web", "sameness-group:all/web", "peer:other/team/web")]
    for method, path, body in [("PUT", "kv/k?ttl=1m", 1), ("PUT", "txn", mixed), ("GET", "changes/kv/", None), ("PUT", "namespace", {"Name": "team"}), *foreign]:
        status, text = request("db", method, path, body)
        assert status in (400, 500) and "Consul owns this data" in text, f"{method} {path}: {status} {text}"


def keeps_ids(pair: Pair) -> None:
    """What Terraform does: it reads back by the ID of the response, and changes and deletes by the ID that it has read."""
    key = pair.shell("openssl x509 -in consul-agent-ca.pem -pubkey -noout")
    api("db", "PUT", "acl/auth-method", {"Name": "method", "Type": "jwt", "Config": {"JWTValidationPubKeys": [key]}})
    rule = {"AuthMethod": "method", "BindType": "service"}
    for kind, field, fields in [("policy", "Name", {}), ("role", "Name", {}), ("binding-rule", "BindName", rule)]:
        path = f"acl/{kind}/{api('db', 'PUT', f'acl/{kind}', fields | {field: 'before'})['ID']}"
        api("db", "PUT", path, api("db", "GET", path) | {field: "after"})
        assert api("db", "GET", path)[field] == "after"
        api("db", "DELETE", path)
        assert request("db", "GET", path)[0] == 404, path


def forwards_writes_to_external_nodes() -> None:
    def ports(server: str) -> list[int]:
        return [row["ServicePort"] for row in api(server, "GET", "catalog/service/mail")]

    for port in (25, 26):
        api("db", "PUT", "catalog/register", {"Node": "mail", "Address": "127.0.0.1", "Service": {"Service": "mail", "Port": port}})
        assert ports("old") == [port]
        wait_for("the mirror", lambda port=port: ports("new") == [port])  # type: ignore[misc]
    # Clients write back what they have read, to this node and to others.
    node = api("db", "GET", "catalog/node/mail")["Node"]
    copies = [("db", "mail", node["Meta"]), ("old", "clone", api("old", "GET", "catalog/node/db")["Node"]["Meta"]), ("db", "clone", node["Meta"])]
    for number, (host, name, meta) in enumerate(copies):
        address = f"127.0.0.{number + 2}"
        api(host, "PUT", "catalog/register", {"Node": name, "Address": address, "NodeMeta": meta})
        wait_for("the mirror", lambda name=name, address=address: (api("new", "GET", f"catalog/node/{name}") or {}).get("Node", {}).get("Address") == address)  # type: ignore[misc]
        assert api("old", "GET", f"catalog/node/{name}")["Node"]["Address"] == address
    api("db", "PUT", "catalog/deregister", {"Node": "clone"})
    assert "only the migration bridge" in request("db", "PUT", "catalog/register", {"Node": "db", "Address": "127.0.0.2", "NodeMeta": {"praetor-mirror-of": "consul/db"}})[1]
    assert "the index of a mirror" in request("db", "PUT", "txn", [{"Node": {"Verb": "cas", "Node": node}}])[1]
    checks = [{"Check": {"Verb": "set", "Check": {"Node": node, "CheckID": "c", "Name": "c", "Status": "critical"}}} for node in ("mail", "db")]
    assert "nodes of both clusters" in request("db", "PUT", "txn", checks)[1]
    api("db", "PUT", "txn", checks[:1])
    assert api("old", "GET", "health/node/mail")[0]["Status"] == "critical"
    api("db", "PUT", "catalog/deregister", {"Node": "mail"})
    assert ports("old") == []


def a_session_waits_for_its_check() -> None:
    for check in ("a", "b", "c"):
        api("db", "PUT", "agent/check/register", {"Name": check, "TTL": "1h", "Status": "passing"})
        api("db", "PUT", f"session/destroy/{api('db', 'PUT', 'session/create', {'NodeChecks': ['serfHealth', check]})['ID']}")


def watchers_leave_connections_for_others(pair: Pair) -> None:
    """Two hosts have more watchers together than Consul allows connections."""
    api("db", "PUT", "kv/popular", 0)
    index, hosts = watch("db", "popular", 0)[0], ["db", "new"] * (pair.connections // 2 + 10)
    session = api("db", "PUT", "session/create", {"TTL": "1h"})["ID"]
    with ThreadPoolExecutor(len(hosts)) as pool:
        watchers = [pool.submit(watch, host, "popular", index) for host in hosts]
        try:
            wait_for("the warning", lambda: "poll Consul" in pair.log("new") or any(watcher.done() for watcher in watchers))
            api("db", "PUT", f"session/renew/{session}")
        finally:
            api("old", "PUT", "kv/popular", 1)
        assert {watcher.result()[1] for watcher in watchers} == {1}
    api("db", "PUT", f"session/destroy/{session}")


def a_name_is_not_an_id() -> None:
    """The catalog's routes take the beginning of a node's ID in place of a name that no node has."""
    api("old", "PUT", "catalog/register", {"Node": "bystander", "Address": "127.0.0.1", "ID": "cafe0000-0000-4000-8000-000000000000"})
    api("old", "PUT", "catalog/register", {"Node": "cafe", "Address": "127.0.0.1"})
    wait_for("the mirror", lambda: "cafe" in mirrors("new"))
    api("old", "PUT", "catalog/deregister", {"Node": "cafe"})
    wait_for("its removal", lambda: "cafe" not in mirrors("new"))


def audits_a_request_once(pair: Pair) -> None:
    """`web` has just started, so it does not know yet that its servers forward."""
    api("web", "PUT", "kv/audited", 1)

    def stages() -> list[tuple[str, str]]:
        records = [json.loads(line)["payload"] for line in (pair.root / "audit.json").read_text().split("\n")[:-1]]
        return [(one["stage"], one.get("response", {}).get("status")) for one in records if one["request"]["endpoint"] == "/v1/kv/audited"]

    wait_for("the record", lambda: ("OperationComplete", "200") in stages())
    assert [stage for stage, _ in stages()] == ["OperationStart", "OperationComplete"]


def refuses_too_early(pair: Pair) -> None:
    fails(pair, "Consul clients remain in dc1: web")
    pair.stop("web-sidecar")
    pair.stop("web", signal.SIGINT)
    (pair.root / "web.d/audit.hcl").write_text('audit { enabled = true sink "all" { type = "file" format = "json" path = "audit.json" } }')
    run_host(pair, "web", "new")
    audits_a_request_once(pair)
    wait_for("web in Consul", lambda: "web" in mirrors("old"))
    (session,) = [one["ID"] for one in api("old", "GET", "session/node/old") if not one["Name"]]
    fails(pair, "sessions remain on Consul's agents: old")
    api("old", "PUT", f"session/destroy/{session}")
    api("old", "PUT", "catalog/register", {"Node": "twin", "Address": "127.0.0.1", "ID": api("db", "GET", "agent/self")["Config"]["NodeID"]})
    fails(pair, "the external node twin: it has the ID of db; deregister")
    api("old", "PUT", "catalog/deregister", {"Node": "twin"})
    assert "frozen" not in fails(pair, "accept writes after a reload")
    assert api("db", "PUT", "kv/still", 1) and api("old", "GET", "kv/still?raw") == 1


def fill(keys: int) -> None:
    value = base64.b64encode(b"x" * 100).decode()

    def write(first: int) -> None:
        api("old", "PUT", "txn", [{"KV": {"Verb": "set", "Key": f"many/{key}", "Value": value}} for key in range(first, min(first + OPERATIONS_MAX, keys))])

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(write, range(0, keys, OPERATIONS_MAX)))


def count(stop: threading.Event, session: str) -> tuple[int, float]:
    """Raises a counter by check-and-set, and renews a session. No request may fail. Returns the count and the longest round."""
    value, longest = 0, 0.0
    while not stop.is_set():
        began = time.monotonic()
        (entry,) = api("db", "GET", "kv/count")
        assert json.loads(base64.b64decode(entry["Value"])) == value
        value += 1
        assert api("db", "PUT", f"kv/count?cas={entry['ModifyIndex']}", value) is True
        api("db", "PUT", f"session/renew/{session}")
        longest = max(longest, time.monotonic() - began)
    return value, longest


def follow() -> None:
    """Returns once the watched key is `last`. Its index must never fall."""
    index, value = watch("web", "watched", 0)
    while value != "last":
        later, value = watch("web", "watched", index)
        assert later >= index
        index = later


def finishes(pair: Pair, keys: int) -> None:
    fill(keys)
    check = {"CheckID": "port", "Name": "port", "Status": "passing", "Definition": {"TCP": "127.0.0.1:9001", "Interval": "1h"}}
    api("old", "PUT", "catalog/register", {"Node": "outside", "Address": "127.0.0.1", "Service": {"Service": "ext"}, "Check": check})
    query = api("db", "POST", "query", {"Name": "q", "Service": {"Service": "db"}})["ID"]
    session = api("db", "PUT", "session/create", {"TTL": "30s"})["ID"]
    assert api("db", "PUT", f"kv/lock?acquire={session}") is True
    api("db", "PUT", "kv/count", 0)
    api("db", "PUT", "kv/watched", "first")
    (lock,) = api("db", "GET", "kv/lock")
    stop = threading.Event()
    with ThreadPoolExecutor(2) as pool:
        counter, watcher = pool.submit(count, stop, session), pool.submit(follow)
        try:
            pair.step("freeze")
            assert pair.step("finish").startswith("Finished")
            taken = api("db", "GET", "kv/count?raw")
            wait_for("a write after the end", lambda: counter.done() or api("db", "GET", "kv/count?raw") > taken)
            api("db", "PUT", "kv/watched", "last")
        except BaseException:
            # It ends the watcher.
            pair.stop("web")
            raise
        finally:
            stop.set()
        value, pause = counter.result()
        watcher.result()
    print(f"| Longest pause of a writer during `migrate finish`, with {keys:,} keys | {pause:.1f} s |")
    assert "rate limit" in request("old", "PUT", "kv/count", 0)[1]
    assert [pair.processes.pop(bridge).wait(60) for bridge in ("first", "second")] == [0, 0]
    pair.stop("old")
    pair.stop("new")
    pair.resume("new", "new")
    assert pair.step("finish").startswith("Finished")
    assert wait_for("the count", lambda: api("db", "GET", "kv/count?raw")) == value and api("db", "GET", "kv/lock") == [lock]
    assert not keys or len(api("db", "GET", "kv/many/?keys")) == keys
    assert api("db", "GET", f"session/info/{session}")[0]["NodeChecks"] == ["serfHealth"]
    assert api("db", "GET", f"query/{query}/execute")["Nodes"]
    assert not mirrors("new") and healthy("db", "ext") == ["outside"] and healthy("db", "consul") == ["new"]
    assert api("db", "GET", "health/node/outside")[0]["Definition"]["TCP"] == "127.0.0.1:9001"
    assert "bridge-failing" not in findings()
    assert "migrate finish has begun" in pair.shell('! praetor snapshot restore -http-addr="$NEW" consul.snap 2>&1')


def forward_and_finish(pair: Pair, keys: int) -> None:
    """`db` runs Praetor, and `web` Consul."""
    forward(pair)
    shares_keys_and_locks()
    keeps_access_rules()
    keeps_ids(pair)
    forwards_writes_to_external_nodes()
    a_session_waits_for_its_check()
    watchers_leave_connections_for_others(pair)
    a_name_is_not_an_id()
    refuses_too_early(pair)
    finishes(pair, keys)
