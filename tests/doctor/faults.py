"""The faults of the blind test. Each injects its fault, yields what the first finding must say, and then repairs it."""

from __future__ import annotations

import os
import re
import resource
import shutil
import signal
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from random import Random
from typing import Any, NamedTuple

from world import ADDRESSES, RECOVERY, SERVERS, World, wait_for

HOUR_NS = 3600 * 10**9


class Expected(NamedTuple):
    kind: str
    # The host, service or datacenter, and further words of the evidence.
    words: list[str]
    # The agent to ask. By default it is any that the words do not name.
    observer: str | None = None
    token: str | None = None
    # The exit status that the command must reach.
    status: str | None = None


Steps = Iterator[Expected]
FAULTS: dict[str, Callable[[World, Random], Steps]] = {}


def fault(function: Callable[[World, Random], Steps]) -> Callable[[World, Random], Steps]:
    FAULTS[function.__name__] = function
    return function


def killed(w: World, expected: Expected, *names: str) -> Steps:
    for name in names:
        w.stop(name)
    yield expected
    for name in names:
        w.start(name)


def blocked(w: World, expected: Expected, *rules: str) -> Steps:
    w.block(*rules)
    yield expected
    w.block()


def filled(w: World, expected: Expected, name: str, left: int) -> Steps:
    path = w.directory(name) / "data/filler"
    with path.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, shutil.disk_usage(path.parent).free - left)
    yield expected
    path.unlink()


def controlled(w: World, expected: Expected, name: str, kind: str, value: int) -> Steps:
    w.control(name, kind, value)
    with repeating(lambda: w.api("c1", "PUT", "kv/load", 1), 0.2):
        yield expected
    w.control(name, kind, 0)


@contextmanager
def repeating(request: Callable[[], object], pause_s: float) -> Iterator[None]:
    stop = threading.Event()

    def run() -> None:
        while not stop.wait(pause_s):
            with suppress(OSError, AssertionError):
                request()

    thread = threading.Thread(target=run, daemon=True)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def certified(w: World, expected: Expected, name: str, age_h: int, *, new_ca: bool = False) -> Steps:
    """Gives an agent a certificate for one day that was issued `age_h` hours ago. With `new_ca` it is restarted, to end its connections."""
    work, own = w.root / "issued", w.directory(name) / "tls"
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    ca = [] if new_ca else [f"-ca={w.root}/dc1/ca.pem", f"-key={w.root}/dc1/ca-key.pem"]
    if new_ca:
        w.run("praetor", "tls", "ca", "create", cwd=work)
    role = ["-server", f"-node={name}"] if name in SERVERS else ["-client"]
    w.run("praetor", "tls", "cert", "create", *role, *ca, "-days=1", cwd=work, env=w.control("issuer", "clock", -age_h * HOUR_NS))
    before = {file: (own / file).read_bytes() for file in ("cert.pem", "key.pem")}
    (own / "cert.pem").write_bytes(next(work.glob("dc1-*-0.pem")).read_bytes())
    (own / "key.pem").write_bytes(next(work.glob("dc1-*-0-key.pem")).read_bytes())
    if new_ca:
        w.stop(name)
        w.start(name)
    yield expected
    for file, content in before.items():
        (own / file).write_bytes(content)


def extra_agent(w: World, expected: Expected, settings: str) -> Steps:
    """Adds a client with further settings, and removes it again."""
    directory = w.directory("extra")
    w.run("praetor", "secure", *w.named("-add-client", "extra"), "dc1")
    (directory / "wrong.hcl").write_text(settings)
    w.start("extra")
    yield expected
    w.stop("extra", signal.SIGTERM)
    shutil.rmtree(directory)
    with suppress(AssertionError):
        w.api("s1", "PUT", "agent/force-leave/extra?prune=1")


def stored(w: World, expected: Expected, entry: dict[str, object]) -> Steps:
    w.api("s1", "PUT", "config", entry)
    yield expected
    wait_for("deletion", lambda: w.api("s1", "DELETE", f"config/{entry['Kind']}/{entry['Name']}") is not None)


def with_rules(w: World, expected: Expected, rules: str) -> Steps:
    policy = w.api("s1", "GET", "acl/policy/name/replication-dc2")
    w.api("s1", "PUT", f"acl/policy/{policy['ID']}", {"Name": policy["Name"], "Rules": rules})
    w.api("s1", "PUT", "kv/shared/changed", 1)
    yield expected
    w.api("s1", "PUT", f"acl/policy/{policy['ID']}", {"Name": policy["Name"], "Rules": policy["Rules"]})


def between(these: list[str], those: list[str]) -> list[str]:
    """The rules that match all packets between two groups of agents."""
    one, other = ("{ " + ", ".join(ADDRESSES[name] for name in names) + " }" for names in (these, those))
    return [f"ip saddr {one} ip daddr {other}", f"ip saddr {other} ip daddr {one}"]


def new_root(w: World, days: int, age_days: int) -> dict[str, Any]:
    """A configuration of the mesh's CA with a root certificate that was issued `age_days` ago."""
    work = w.root / "root"
    shutil.rmtree(work, ignore_errors=True)
    work.mkdir()
    cluster = w.api("s1", "GET", "connect/ca/roots")["TrustDomain"].removesuffix(".consul")
    w.run("praetor", "tls", "ca", "create", f"-days={days}", f"-cluster-id={cluster}", cwd=work, env=w.control("issuer", "clock", -age_days * 24 * HOUR_NS))
    files = {"RootCert": "consul-agent-ca.pem", "PrivateKey": "consul-agent-ca-key.pem"}
    return {"Provider": "consul", "Config": {key: (work / file).read_text() for key, file in files.items()}}


@contextmanager
def rotated_key(w: World) -> Iterator[None]:
    """Lets the agents use a new gossip key, as soon as gossip has given up on those that cannot get it."""
    (old,) = wait_for("keyring", lambda: w.api("s1", "GET", "operator/keyring"))[0]["Keys"]
    new = w.run("praetor", "keygen").strip()

    def change(method: str, key: str) -> None:
        wait_for("change of the keyring", lambda: w.api("s1", method, "operator/keyring", {"Key": key}) is None)

    change("POST", new)
    change("PUT", new)
    yield
    change("PUT", old)
    change("DELETE", new)


@fault
def server_killed(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return killed(w, Expected("server-down", [name]), name)


@fault
def server_frozen(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    w.processes[name].send_signal(signal.SIGSTOP)
    yield Expected("server-down", [name, "no answer"])
    w.processes[name].send_signal(signal.SIGCONT)


@fault
def quorum_lost(w: World, rng: Random) -> Steps:
    names = rng.sample(SERVERS, 2)
    return killed(w, Expected("server-down", names), *names)


@fault
def all_servers_silent(w: World, _: Random) -> Steps:
    rules = [f"ip daddr {ADDRESSES[name]}" for name in SERVERS]
    return blocked(w, Expected("server-down", SERVERS, "c1", RECOVERY), *rules)


@fault
def server_port_closed(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return blocked(w, Expected("server-unreachable", [name, "Inbound", "8300"]), f"ip daddr {ADDRESSES[name]} tcp dport 8300")


@fault
def server_cannot_dial(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return blocked(w, Expected("server-unreachable", [name, "Outbound", "8300"]), f"ip saddr {ADDRESSES[name]} tcp dport 8300")


@fault
def client_cannot_dial(w: World, _: Random) -> Steps:
    return blocked(w, Expected("server-unreachable", ["c1", "Outbound"], "c1", RECOVERY), f"ip saddr {ADDRESSES['c1']} tcp dport 8300")


@fault
def gossip_port_closed(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return blocked(w, Expected("gossip-unreachable", [name, "Inbound", "8301"]), f"ip daddr {ADDRESSES[name]} tcp dport 8301")


@fault
def udp_inbound_blocked(w: World, rng: Random) -> Steps:
    name = rng.choice([*SERVERS, "c1"])
    return blocked(w, Expected("udp-blocked", [name, "Inbound"]), f"ip daddr {ADDRESSES[name]} udp dport 8301")


@fault
def udp_outbound_blocked(w: World, rng: Random) -> Steps:
    name = rng.choice([*SERVERS, "c1"])
    return blocked(w, Expected("udp-blocked", [name, "Outbound"]), f"ip saddr {ADDRESSES[name]} udp dport 8301")


@fault
def client_killed(w: World, _: Random) -> Steps:
    return killed(w, Expected("node-failed", ["c1"]), "c1")


@fault
def server_disk_full(w: World, _: Random) -> Steps:
    return filled(w, Expected("disk-failing", ["s3", "full"]), "s3", 4096)


@fault
def client_disk_full(w: World, _: Random) -> Steps:
    return filled(w, Expected("disk-failing", ["c2", "full"]), "c2", 4096)


@fault
def client_disk_filling(w: World, _: Random) -> Steps:
    return filled(w, Expected("disk-filling", ["c2"]), "c2", 1 << 20)


@fault
def server_disk_slow(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return controlled(w, Expected("disk-slow", [name]), name, "syncs", 900)


@fault
def server_disk_hung(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return controlled(w, Expected("disk-failing", [name, "hung"]), name, "syncs", 10**7)


@fault
def clock_ahead(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return controlled(w, Expected("clock-skew", [name, "ahead"]), name, "clock", 40 * 10**9)


@fault
def clock_behind_in_the_secondary(w: World, _: Random) -> Steps:
    return controlled(w, Expected("clock-skew", ["t1", "behind"]), "t1", "clock", -30 * 10**9)


@fault
def descriptors_used_up(w: World, rng: Random) -> Steps:
    name = rng.choice([*SERVERS, "c2"])
    pid = w.processes[name].pid
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    resource.prlimit(pid, resource.RLIMIT_NOFILE, (len(list(Path(f"/proc/{pid}/fd").iterdir())), limits[1]))
    yield Expected("descriptors-exhausted", [name])
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)


@fault
def certificate_expiring(w: World, _: Random) -> Steps:
    return certified(w, Expected("certificate-expiring", ["c2"]), "c2", 22)


@fault
def certificate_expired(w: World, rng: Random) -> Steps:
    name = rng.choice([*SERVERS, "c2"])
    return certified(w, Expected("certificate-expired", [name]), name, 48)


@fault
def certificate_of_another_ca(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    return certified(w, Expected("server-unreachable", [name, "certificate"]), name, 0, new_ca=True)


@fault
def key_file_damaged(w: World, rng: Random) -> Steps:
    name = rng.choice([*SERVERS, "c1"])
    path = w.directory(name) / "tls/key.pem"
    before = path.read_bytes()
    path.write_bytes(before[:50])
    yield Expected("tls-files-unusable", [name])
    path.write_bytes(before)


@fault
def agent_token_unknown(w: World, _: Random) -> Steps:
    own = w.api("s1", "PUT", "acl/token", {"NodeIdentities": [{"NodeName": "c1", "Datacenter": "dc1"}]})
    w.api("c1", "PUT", "agent/token/agent", {"Token": "c0000000-0000-4000-8000-00000000000c"})
    yield Expected("agent-token-denied", ["c1"])
    w.api("c1", "PUT", "agent/token/agent", {"Token": own["SecretID"]})


@fault
def service_token_deleted(w: World, _: Random) -> Steps:
    token = w.api("s1", "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": "billing"}]})
    service = {"Name": "billing", "Check": {"TTL": "1h"}}
    wait_for("registration", lambda: w.api("c1", "PUT", "agent/service/register", service, token["SecretID"]) is None)
    w.api("s1", "DELETE", f"acl/token/{token['AccessorID']}")
    w.api("c1", "PUT", "agent/check/pass/service:billing")
    yield Expected("service-token-denied", ["c1", "billing"])
    w.api("c1", "PUT", "agent/service/register", service)
    w.api("c1", "PUT", "agent/service/deregister/billing")


@fault
def node_id_copied(w: World, _: Random) -> Steps:
    return extra_agent(w, Expected("duplicate-node-id", ["extra", "c2"]), f'node_id = "{w.api("c2", "GET", "agent/self")["Config"]["NodeID"]}"')


@fault
def gossip_key_wrong(w: World, _: Random) -> Steps:
    return extra_agent(w, Expected("not-joined", ["extra", "key"], "extra", RECOVERY), f'encrypt = "{w.run("praetor", "keygen").strip()}"')


@fault
def datacenter_misspelt(w: World, _: Random) -> Steps:
    return extra_agent(w, Expected("not-joined", ["extra", "dc9"], "extra", RECOVERY), 'datacenter = "dc9"')


@fault
def server_started_alone(w: World, _: Random) -> Steps:
    (w.root / "alone").mkdir(exist_ok=True)
    w.run("praetor", "secure", *w.named("-server", "extra"), "-server=127.0.4.1", "-server=127.0.4.2", "alone")
    recovery = f'-hcl=acl {{ tokens {{ agent_recovery = "{RECOVERY}" }} }}'
    w.spawn("alone", ["praetor", "agent", "-config-dir=.", recovery], w.root / "alone/extra")
    w.trusted["extra"] = w.root / "alone/ca.pem"
    yield Expected("bootstrap-waiting", ["extra", "bootstrap_expect"], "extra", RECOVERY)
    del w.trusted["extra"]
    w.stop("alone")


@fault
def local_gateway_killed(w: World, _: Random) -> Steps:
    w.stop("g1-gateway")
    yield Expected("gateway-down", ["g1"])
    w.start_gateway("g1")


@fault
def remote_gateway_cut_off(w: World, _: Random) -> Steps:
    address = ADDRESSES["g2"]
    return blocked(w, Expected("datacenter-unreachable", ["dc2"], "c1"), f"ip daddr {address} tcp dport 8443 ip saddr != {ADDRESSES['g2']}")


@fault
def secondary_killed(w: World, _: Random) -> Steps:
    return killed(w, Expected("datacenter-unreachable", ["dc2", "t1"], "c1"), "t1")


@fault
def replication_token_narrowed(w: World, _: Random) -> Steps:
    return with_rules(w, Expected("replication-failing", ["t1", "Permission denied"]), 'key_prefix "shared/" { policy = "list" }')


@fault
def replicated_prefix_denied(w: World, _: Random) -> Steps:
    return with_rules(w, Expected("replication-failing", ["t1", "kv"]), 'acl = "write"\noperator = "write"')


@fault
def peer_killed(w: World, _: Random) -> Steps:
    w.stop("peer")
    yield Expected("peering-failing", ["partner"])
    w.start_peer()


@fault
def extension_unsupported(w: World, _: Random) -> Steps:
    lua = {"Name": "builtin/lua", "Arguments": {"Listener": "inbound", "Script": "function envoy_on_request(r) end"}}
    return stored(w, Expected("proxy-rejected", ["c1", "lua"]), {"Kind": "service-defaults", "Name": "app-c1", "EnvoyExtensions": [lua]})


@fault
def proxy_token_deleted(w: World, _: Random) -> Steps:
    w.api("s1", "DELETE", f"acl/token/{w.sidecar_token['AccessorID']}")
    yield Expected("proxy-stale", ["c2", "app-c2"])
    w.stop("c2-sidecar")
    w.start_sidecar("c2")


@fault
def route_to_nothing(w: World, _: Random) -> Steps:
    entry: dict[str, object] = {"Kind": "service-resolver", "Name": "old", "Redirect": {"Datacenter": "dc9"}}
    return stored(w, Expected("config-problem", ["service-resolver/old", "dc9"]), entry)


@fault
def service_below_minimum(w: World, _: Random) -> Steps:
    w.api("c1", "PUT", "agent/service/register", {"Name": "cart", "MinHealthPercent": 50, "Check": {"TTL": "1h"}})
    yield Expected("below-minimum", ["cart"])
    w.api("c1", "PUT", "agent/service/deregister/cart")


@fault
def external_check_without_checker(w: World, _: Random) -> Steps:
    check = {"Name": "port", "Status": "passing", "Definition": {"TCP": "127.0.5.1:5432", "Interval": "10s"}}
    w.api("s1", "PUT", "catalog/register", {"Node": "database", "Address": "127.0.5.1", "Check": check})
    yield Expected("unchecked-nodes", ["database"])
    w.api("s1", "PUT", "catalog/deregister", {"Node": "database"})


def reported_pods(w: World, rng: Random, field: str, kind: str) -> Steps:
    """Plays a Kubernetes controller, whose next report goes to another server."""
    node = {"Node": "worker-virtual", "Address": "127.0.5.2", "NodeMeta": {"k8s-cluster-id": kind}}
    w.api("s1", "PUT", "catalog/register", node)
    wait_for("silent controller", lambda: f"cluster {kind}" in str(w.doctor("c1")["Unknown"]))
    first, second = rng.sample(SERVERS, 2)
    clean = {"Cluster": kind, "Release": "consul/consul"}
    audit = clean | {field: {"Count": 1, "Pods": [{"Pod": "shop/web-0", "Namespace": "default", "Message": "Recreate it."}]}}
    with repeating(lambda: w.api(first, "PUT", "operator/doctor/pods", audit), 1):
        yield Expected(kind, ["Pod shop/web-0", "Recreate it."], status="warning")
        for name, rules in [("services", 'node_prefix "" { policy = "read" }'), ("nodes", 'service_prefix "" { policy = "read" }')]:
            policy = w.api("s1", "PUT", "acl/policy", {"Name": f"{kind}-without-{name}", "Rules": f'operator = "read"\n{rules}'})
            token = w.api("s1", "PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]
            report = wait_for("report", lambda token=token: w.doctor(first, token))  # type: ignore[misc]
            assert "web-0" not in str(report) and report["Status"] == "unknown", report
            try:
                w.api(first, "PUT", "operator/doctor/pods", clean, token)
            except AssertionError as refusal:
                assert "mesh:write" in str(refusal), refusal
            else:
                raise AssertionError("a reader has replaced the report")
    w.api(second, "PUT", "operator/doctor/pods", clean)
    wait_for("younger report", lambda: w.doctor("c1")["Status"] == "passing")
    w.api("s1", "PUT", "catalog/deregister", {"Node": node["Node"]})
    # Later faults restart servers, which must not uncover the older report.
    w.api(first, "PUT", "operator/doctor/pods", clean)


@fault
def pod_without_login(w: World, rng: Random) -> Steps:
    return reported_pods(w, rng, "Stale", "pod-stale")


@fault
def pod_without_sidecar(w: World, rng: Random) -> Steps:
    return reported_pods(w, rng, "Other", "pod-problem")


@fault
def caller_above_its_limit(w: World, _: Random) -> Steps:
    token = w.api("s1", "PUT", "acl/token", {})["SecretID"]
    path = w.directory("s2") / "limits.hcl"
    path.write_text('limits { request_limits { mode = "enforcing" write_rate = 1 } }')
    w.api("s2", "PUT", "agent/reload")
    with repeating(lambda: w.api("s2", "PUT", "kv/flood", 1, token), 0.01):
        yield Expected("overloaded", ["s2", "/v1/kv"])
    path.unlink()
    w.api("s2", "PUT", "agent/reload")


@fault
def dns_token_without_nodes(w: World, _: Random) -> Steps:
    policy = w.api("s1", "PUT", "acl/policy", {"Name": "services", "Rules": 'service_prefix "" { policy = "read" }'})
    w.api("s2", "PUT", "agent/token/dns", {"Token": w.api("s1", "PUT", "acl/token", {"Policies": [{"ID": policy["ID"]}]})["SecretID"]})
    yield Expected("dns-token-denied", ["s2", "node:read"])
    w.api("s2", "PUT", "agent/token/dns", {"Token": w.token})


@fault
def replication_token_unset(w: World, _: Random) -> Steps:
    w.api("t1", "PUT", "agent/token/replication", {"Token": ""})
    w.stop("t1")
    path = w.directory("t1") / "agent.hcl"
    before = path.read_text()
    path.write_text("".join(line for line in before.splitlines(keepends=True) if "replication =" not in line))
    w.start("t1")
    yield Expected("replication-token-missing", ["t1"])
    path.write_text(before)
    w.api("t1", "PUT", "agent/token/replication", {"Token": re.findall(r'replication = "(.+)"', before)[0]})


@fault
def minority_partitioned(w: World, rng: Random) -> Steps:
    """Neither side can tell this from a failure of the other."""
    name, *others = rng.sample(SERVERS, 3)
    w.block(*between([name], [other for other in ADDRESSES if other != name]))
    yield Expected("server-down", [name], rng.choice(others), status="warning")
    yield Expected("server-down", others, name, RECOVERY, "critical")
    w.block()


@fault
def minority_partitioned_from_servers(w: World, rng: Random) -> Steps:
    """The clients reach both sides."""
    name, *others = rng.sample(SERVERS, 3)
    return blocked(w, Expected("server-unreachable", [name], "c1", status="warning"), *between([name], others))


@fault
def datacenter_partitioned(w: World, _: Random) -> Steps:
    # A gateway dials the other one from 127.0.0.1. So does its own health check, which sends no data.
    gateways = f"ip saddr 127.0.0.1 ip daddr {{ {ADDRESSES['g1']}, {ADDRESSES['g2']} }} tcp dport 8443 tcp flags psh"
    w.block(gateways, *between([*SERVERS, "c1", "c2", "g1"], ["t1", "g2"]))
    yield Expected("datacenter-unreachable", ["dc2"], "c1", status="critical")
    yield Expected("datacenter-unreachable", ["dc1"], "g2", status="critical")
    w.block()


@fault
def connections_leaked(w: World, rng: Random) -> Steps:
    name = rng.choice([*SERVERS, "c2"])
    pid = w.processes[name].pid
    limits = resource.prlimit(pid, resource.RLIMIT_NOFILE)
    with ExitStack() as leaked:
        # Several sources, because the agent limits the connections of each.
        for number in range(400):
            plain = socket.create_connection((ADDRESSES[name], 8501), 15, (f"127.0.5.{1 + number % 4}", 0))
            connection = leaked.enter_context(w.tls.wrap_socket(plain, server_hostname=ADDRESSES[name]))
            connection.sendall(f"GET /v1/kv/never?index={2**40}&wait=10m HTTP/1.1\r\nHost: a\r\nX-Consul-Token: {w.token}\r\n\r\n".encode())
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (len(list(Path(f"/proc/{pid}/fd").iterdir())) * 100 // 94, limits[1]))
        yield Expected("descriptors-low", [name])
    resource.prlimit(pid, resource.RLIMIT_NOFILE, limits)


@fault
def memory_limit_too_low(w: World, _: Random) -> Steps:
    """The agent reads the limit from files that exist only in this mount namespace, so the kernel does not enforce it."""
    groups, status = Path("/sys/fs/cgroup"), Path(f"/proc/{w.processes['c1'].pid}/status").read_text()
    used = int(re.findall(r"RssAnon:\s*(\d+) kB", status)[0]) << 10
    w.stop("c1")
    w.run("mount", "-t", "tmpfs", "tmpfs", str(groups))
    (groups / "memory").mkdir()
    for file in ("memory.max", "memory/memory.limit_in_bytes"):
        (groups / file).write_text(str(used // 2))
    w.start("c1")
    yield Expected("memory-high", ["c1"])
    w.stop("c1")
    w.run("umount", str(groups))
    w.start("c1")


@fault
def vault_sealed(w: World, _: Random) -> Steps:
    address = "127.0.5.1:8200"
    env = {"HOME": str(w.root), "VAULT_ADDR": f"http://{address}", "VAULT_TOKEN": "root"}
    w.spawn("vault", ["vault", "server", "-dev", "-dev-no-store-token", "-dev-root-token-id=root", f"-dev-listen-address={address}"], w.root, env)
    key = wait_for("Vault", lambda: re.findall(r"Unseal Key: (\S+)\n", (w.root / "vault.log").read_text()))[0]
    settings = {"Address": env["VAULT_ADDR"], "Token": "root", "RootPKIPath": "root", "IntermediatePKIPath": "dc1"}
    w.api("s1", "PUT", "connect/ca/configuration", {"Provider": "vault", "Config": settings})
    w.run("vault", "operator", "seal", env=env)
    leader = next(name for name in SERVERS if w.api("s1", "GET", "status/leader") == f"{ADDRESSES[name]}:8300")
    yield Expected("ca-failing", [leader, "sealed"])
    w.run("vault", "operator", "unseal", key, env=env)
    w.api("s1", "PUT", "connect/ca/configuration", new_root(w, 3650, 0) | {"ForceWithoutCrossSigning": True})
    w.stop("vault")
    (w.root / "vault.log").unlink()


@fault
def mesh_root_expiring(w: World, _: Random) -> Steps:
    w.api("s1", "PUT", "connect/ca/configuration", new_root(w, 365, 355))
    yield Expected("ca-expiring", ["dc1", "root"])
    w.api("s1", "PUT", "connect/ca/configuration", new_root(w, 3650, 0))


@fault
def another_cluster_joins(w: World, rng: Random) -> Steps:
    name = rng.choice(SERVERS)
    w.start_twin()
    wait_for("ID of the twin", lambda: (w.root / "twin/data/raft/raft/cluster-id").exists())
    with repeating(lambda: w.api("extra", "PUT", f"agent/join/{ADDRESSES[name]}"), 1):
        yield Expected("foreign-cluster", [name, ADDRESSES["extra"]])
    w.remove_twin()


@fault
def backup_of_another_cluster_restored(w: World, _: Random) -> Steps:
    w.start_twin()
    # With the same tokens, the secondary can still read the primary.
    for policy in w.api("s1", "GET", "acl/policies"):
        if not policy["ID"].startswith("00000000-"):
            w.api("extra", "PUT", "acl/policy", {"Name": policy["Name"], "Rules": w.api("s1", "GET", f"acl/policy/{policy['ID']}")["Rules"]})
    for token in w.api("s1", "GET", "acl/tokens"):
        if token["SecretID"] not in (w.token, "anonymous"):
            copy = {key: token.get(key) for key in ("AccessorID", "SecretID", "NodeIdentities", "ServiceIdentities")}
            w.api("extra", "PUT", "acl/token", copy | {"Policies": [{"Name": link["Name"]} for link in token.get("Policies") or []]})
    w.snapshot("extra", "save", "twin.snap")
    w.remove_twin()
    w.snapshot("s1", "save", "own.snap")
    # The peer would be told that its peering is deleted, which no restore undoes.
    w.stop("peer")
    w.snapshot("s1", "restore", "twin.snap")
    yield Expected("replication-held", ["t1", "another cluster"])
    w.snapshot("s1", "restore", "own.snap")
    w.start_peer()
    wait_for("stream to the peer", lambda: w.api("peer", "GET", "peering/dc1")["State"] == "ACTIVE")


@fault
def no_backup_for_days(w: World, _: Random) -> Steps:
    """The server starts with a monotonic clock that is three days behind, and then gets the true one, which the kernel's timeouts use."""
    age_s = 3 * 86_400
    w.run("cc", "-shared", "-fPIC", "-o", "uptime.so", str(Path(__file__).resolve().with_name("uptime.c")))
    shifted = [f"{key}={value}" for key, value in (w.control("t1", "uptime", -age_s * 10**9) | {"LD_PRELOAD": f"{w.root}/uptime.so"}).items()]
    w.stop("t1")
    # The time namespace keeps the shifted clock positive.
    w.spawn("t1", ["unshare", "--time", f"--monotonic={age_s}", "env", *shifted, "praetor", "agent", "-config-dir=."], w.directory("t1"))
    wait_for("start of t1", lambda: w.api("t1", "GET", "status/leader"))
    w.control("t1", "uptime", 0)
    yield Expected("backup-old", ["dc2", "3 days"])
    w.snapshot("t1", "save", "dc2.snap")
    wait_for("effect of the snapshot", lambda: w.doctor("c1")["Status"] == "passing")
    w.stop("t1")
    w.start("t1")


@fault
def stranger_with_another_key(w: World, _: Random) -> Steps:
    settings = f'encrypt = "{w.run("praetor", "keygen").strip()}"'
    return extra_agent(w, Expected("gossip-key-mismatch", [ADDRESSES["extra"]]), settings)


@fault
def key_rotated_while_stopped(w: World, _: Random) -> Steps:
    w.stop("c1")
    with rotated_key(w):
        w.start("c1")
        yield Expected("gossip-key-mismatch", ["c1"], "c1", RECOVERY)


@fault
def key_rotated_while_cut_off(w: World, _: Random) -> Steps:
    w.block(*between(["c1"], [name for name in ADDRESSES if name != "c1"]))
    with rotated_key(w):
        w.block()
        yield Expected("gossip-key-mismatch", ["c1"], "c1", RECOVERY)


@fault
def client_certificate_of_another_ca(w: World, _: Random) -> Steps:
    return certified(w, Expected("sync-failing", ["c1", "certificate"]), "c1", 0, new_ca=True)


@fault
def recursor_down(w: World, rng: Random) -> Steps:
    name, recursor = rng.choice([*SERVERS, "c1"]), "127.0.5.1"
    path = w.directory(name) / "recursors.hcl"
    path.write_text(f'recursors = ["{recursor}"]')
    w.api(name, "PUT", "agent/reload")
    query = bytes.fromhex("0001 0100 0001 0000 0000 0000") + b"\x07example\x04test\x00\x00\x01\x00\x01"
    with socket.socket(type=socket.SOCK_DGRAM) as client, repeating(lambda: client.sendto(query, (ADDRESSES[name], 8600)), 0.2):
        yield Expected("recursor-failing", [name, recursor])
    path.unlink()
    w.api(name, "PUT", "agent/reload")


@fault
def address_copied(w: World, _: Random) -> Steps:
    return extra_agent(w, Expected("duplicate-address", ["extra", ADDRESSES["c2"]]), f'advertise_addr = "{ADDRESSES["c2"]}"')
