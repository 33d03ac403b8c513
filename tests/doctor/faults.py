"""The faults of the blind test. Each injects its fault, yields what the first finding must say, and then repairs it."""

from __future__ import annotations

import os
import resource
import shutil
import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

from world import ADDRESSES, RECOVERY, SERVERS, World, wait_for

HOUR_NS = 3600 * 10**9


class Expected(NamedTuple):
    kind: str
    # The host, service or datacenter, and further words of the evidence.
    words: list[str]
    # The agent to ask. By default it is any that the words do not name.
    observer: str | None = None
    token: str | None = None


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
    w.api("t1", "PUT", "agent/token/replication", {"Token": w.token})
