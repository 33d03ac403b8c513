"""`connect-init` and `sidecar` without a cluster: `sidecar.py PRAETOR PRAETOR-K8S ENVOY`, as root.

Each pod is a network namespace on a bridge. The server has ACLs and TLS, and this script plays the controller.
With PRAETOR in place of ENVOY, all pods run the built-in proxy.
"""

import json
import os
import shlex
import signal
import socket
import sys
import threading
import time
import uuid
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parent.parent / "mesh"))

from datacenter import Json
from deployment import TIMEOUT, Deployment, isolated, wait_for
from grpc_client import create_auth_method, jwt

MANAGEMENT = str(uuid.uuid4())
ADMIN = {"CONSUL_HTTP_TOKEN": MANAGEMENT}
NODE_IP, CLUSTER_IP, CLUSTER_IPV6 = "10.1.0.1", "10.2.0.7", "fd02::7"
SERVER_CONFIG = f"""
server = true
bootstrap_expect = 1
ports {{ https = 8501 grpc_tls = 8502 dns = -1 }}
acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}
tls {{ defaults {{
  ca_file = "consul-agent-ca.pem" cert_file = "dc1-server-consul-0.pem" key_file = "dc1-server-consul-0-key.pem"
}} }}
"""


class ClusterDns(threading.Thread):
    """Answers every A query with the address of the server's pod."""

    address = "10.1.0.2"

    def run(self) -> None:
        listener = socket.socket(type=socket.SOCK_DGRAM)
        listener.bind((NODE_IP, 53))
        while True:
            query, client = listener.recvfrom(512)
            question = query[12 : query.index(b"\0", 12) + 5]
            is_a = question.endswith(b"\0\1\0\1")
            record = (
                b"\xc0\x0c\0\1\0\1\0\0\0\0\0\4" + socket.inet_aton(self.address)
                if is_a
                else b""
            )
            listener.sendto(
                query[:2]
                + b"\x85\x80\0\1\0"
                + bytes([is_a])
                + bytes(4)
                + question
                + record,
                client,
            )


class Pod:
    """A simulated pod: a network namespace, a shared volume and the containers' environment."""

    def __init__(
        self, d: Deployment, name: str, number: int, account: str = "", **settings: Json
    ) -> None:
        self.d, self.name, self.ip = d, name, f"10.1.0.{number}"
        # Maps the IPv4 addresses of the pod and its Services to their IPv6 counterparts.
        self.ipv6 = {self.ip: f"fd00::{number}"}
        self.shared = d.dir / f"{name}-shared"
        self.shared.mkdir()
        self.shared.chmod(0o1777)
        (d.dir / f"{name}.jwt").write_bytes(jwt(d, account or name))
        d.run(f"ip netns add {name}")
        d.run(
            f"ip link add v{name} master br0 up type veth peer name eth0 netns {name}"
        )
        for command in [
            "link set lo up",
            "link set eth0 up",
            f"addr add {self.ip}/24 dev eth0",
            f"addr add fd00::{number}/64 dev eth0 nodad",
            f"route add default via {NODE_IP}",
            "route add default via fd00::1",
        ]:
            d.run(f"ip -n {name} {command}")
        servers = {
            "hosts": ["servers.test"],
            "httpPort": 8501,
            "grpcPort": 8502,
            "tls": True,
        }
        self.settings: Json = {
            "servers": servers | {"serverName": "server.dc1.consul"},
            "caPem": (d.dir / "consul-agent-ca.pem").read_text(),
            "login": {"method": "pods"},
            "bearerTokenFile": f"{name}.jwt",
            "readyPort": 21000,
            "meshProxy": "built-in" if sys.argv[1] == sys.argv[3] else "auto",
            "concurrency": 1,
            "envoyArgs": ["-l", "warn"],
        } | settings
        self.primary_ip = self.ip
        self.probes: list[Json] = []

    def env(self) -> dict[str, str]:
        return {
            "PRAETOR_SIDECAR": json.dumps(self.settings),
            "PRAETOR_SIDECAR_PROBES": json.dumps(self.probes),
            "PRAETOR_SIDECAR_DIR": str(self.shared),
            "POD_NAME": self.name,
            "POD_UID": f"uid-{self.name}",
            "POD_IP": self.primary_ip,
            "NODE_NAME": "node",
        }

    def inside(self, command: str, uid: int = 1000) -> str:
        return f"nsenter --net=/run/netns/{self.name} --setuid {uid} --setgid {uid} {command}"

    def run(self, command: str, uid: int = 1000, *, fails: bool = False) -> str:
        return self.d.run(self.inside(command, uid), self.env(), fails=fails)

    def start_sidecar(self, launcher: str = "") -> None:
        self.d.start(
            self.name, self.inside(f"{launcher} praetor-k8s sidecar", 5995), self.env()
        )

    def start_application(self) -> None:
        self.d.start(
            f"{self.name}-app", self.inside("python3 -m http.server -b :: -d www 8080")
        )

    def register(self, kind: str = "connect-proxy", exposed: str = "", **proxy: Json) -> None:
        node = {"Node": "node-virtual", "Address": NODE_IP}
        service: Json = {
            "Service": self.name,
            "Address": self.ip,
            "Meta": {"pod-uid": f"uid-{self.name}", "k8s-exposed-ports": exposed},
        }
        service["Namespace"] = self.settings.get("namespace", "default")
        if kind == "connect-proxy":
            http(
                self.d, "catalog/register", node | {"Service": service | {"Port": 8080}}
            )
            proxy |= {"DestinationServiceName": self.name, "LocalServicePort": 8080}
            service["Service"] += "-sidecar-proxy"
            service["TaggedAddresses"] = {f"ipv6:{ipv4}": {"Address": ipv6} for ipv4, ipv6 in self.ipv6.items()}
        http(
            self.d,
            "catalog/register",
            node | {"Service": service | {"Kind": kind, "Port": 20000, "Proxy": proxy}},
        )

    def log(self) -> str:
        return (self.d.dir / f"{self.name}.log").read_text()

    def status(self, path: str = "ready", port: int = 21000) -> str:
        return self.d.run(
            f"curl -s -o /dev/null -w %{{http_code}} {self.ip}:{port}/{path}"
        )

    def get(self, url: str) -> str:
        return self.run(f"curl -fsS -m 5 {url}")

    def tokens(self) -> list[str]:
        tokens = http(self.d, "acl/tokens?authmethod=pods") or []
        return [
            token["AccessorID"]
            for token in tokens
            if f"uid-{self.name}" in token["Description"]
        ]

    def terminate(self) -> None:
        self.d.processes[self.name].send_signal(signal.SIGTERM)

    def exit_status(self, timeout: float = 20) -> int:
        """Waits for the sidecar to exit. The default timeout is shorter than its 30 s shutdown grace period."""
        return self.d.processes[self.name].wait(timeout)


def http(d: Deployment, path: str, body: Json = None) -> Json:
    """Sends a GET to the server's HTTP API, or a PUT if there is a `body`."""
    write = f"-X PUT -d '{json.dumps(body)}'" if body else ""
    text = d.run(
        f"curl -sS --fail-with-body -H 'X-Consul-Token: {MANAGEMENT}' {write} 127.0.0.1:8500/v1/{path}"
    )
    return json.loads(text or "null")


def allow(d: Deployment, prefix: str) -> None:
    """Writes an intention that allows `web` to request the paths of `api` under `prefix`."""
    source = {
        "Name": "web",
        "Permissions": [{"Action": "allow", "HTTP": {"PathPrefix": prefix}}],
    }
    http(
        d, "config", {"Kind": "service-intentions", "Name": "api", "Sources": [source]}
    )


def start_server(d: Deployment) -> None:
    d.run(f"ip addr add {ClusterDns.address}/32 dev br0")
    addresses = f"-bind 127.0.0.1 -client '127.0.0.1 {ClusterDns.address}'"
    d.start(
        "server",
        f"praetor agent -node server -data-dir data -config-file server.hcl {addresses}",
    )
    wait_for(
        "the server has a CA",
        lambda: http(d, "connect/ca/roots")["Roots"] and http(d, "acl/token/self"),
    )


def set_up(d: Deployment) -> None:
    os.umask(0o022)
    # The pods' users may lack access to the programs' original directories.
    for link in list((d.dir / "bin").iterdir()):
        target = link.resolve()
        link.unlink()
        link.touch()
        d.run(f"mount --bind {shlex.quote(str(target))} {link}")
    (d.dir / "resolv.conf").write_text(f"nameserver 127.0.0.1\nnameserver {NODE_IP}\n")
    (d.dir / "server.hcl").write_text(SERVER_CONFIG)
    (d.dir / "www/private").mkdir(parents=True)
    (d.dir / "www/index.html").write_text("hello")
    (d.dir / "www/metrics").write_text("app_requests 7\n")
    # A request for this FIFO blocks until the test opens it for writing.
    os.mkfifo(d.dir / "www/slow")
    for command in [
        "mount --bind resolv.conf /etc/resolv.conf",
        "mount -t tmpfs tmpfs /run",
        "ip link add br0 address 02:00:00:00:00:01 up type bridge",
        f"ip addr add {NODE_IP}/24 dev br0",
        "ip addr add fd00::1/64 dev br0 nodad",
        "praetor tls ca create",
        "praetor tls cert create -server",
        "chmod a+r dc1-server-consul-0-key.pem",
    ]:
        d.run(command)
    ClusterDns(daemon=True).start()
    start_server(d)
    create_auth_method(d, ADMIN)
    central = {"protocol": "http", "envoy_stats_tags": ["team=central"]}
    http(d, "config", {"Kind": "proxy-defaults", "Name": "global", "Config": central})
    allow(d, "/")


def check_init(d: Deployment, web: Pod, api: Pod) -> None:
    """`connect-init` waits for a node that does not exist yet, leaves no token behind, and can run twice."""
    d.start("init", web.inside("praetor-k8s connect-init", 0), web.env())
    wait_for("connect-init has logged in", web.tokens)
    web.register(Mode="transparent")
    assert d.processes["init"].wait(TIMEOUT) == 0
    assert (web.shared / "proxyid").read_text() == "web-sidecar-proxy"
    assert (web.shared / "consul-ca.pem").read_text() == web.settings["caPem"]
    assert not web.tokens()
    rules = web.run("iptables -t nat -S", 0)
    web.run("praetor-k8s connect-init", 0)
    assert web.run("iptables -t nat -S", 0) == rules

    probe = {
        "ListenerPort": 20400,
        "LocalPathPort": 8080,
        "Path": "/",
        "Protocol": "http",
    }
    api.ipv6[CLUSTER_IP] = CLUSTER_IPV6
    api.register(Mode="transparent", Expose={"Paths": [probe]}, TransparentProxy={"DialedDirectly": True})
    http(
        d, "internal/service-virtual-ip", {"Service": "api", "ManualVIPs": [CLUSTER_IP]}
    )
    api.run("praetor-k8s connect-init", 0)


def wrap(d: Deployment, program: str, script: str) -> str:
    """Returns a command prefix that shadows `program` on the PATH with `script`."""
    directory = d.dir / f"wrapper-{uuid.uuid4()}"
    directory.mkdir()
    (directory / program).write_text(f"#!/bin/sh\nPATH={d.env['PATH']}\n{script}\n")
    (directory / program).chmod(0o755)
    return f"env PATH={directory}:{d.env['PATH']}"


def check_interrupted_init(d: Deployment, pod: Pod, uid: int, launcher: str = "") -> None:
    """`connect-init` fails after installing rules. Its rerun reports the installed ports, not the new registration's ports."""
    pod.register(exposed="8080", Mode="transparent")
    assert "interrupted" in pod.run(f"{launcher} praetor-k8s connect-init", uid, fails=True)
    pod.register(Mode="transparent")
    pod.run("praetor-k8s connect-init", uid)
    assert "--dport 8080 -j RETURN" in pod.run("iptables -t nat -S", 0)
    for program in ("iptables", "ip6tables"):
        exempt = [rule for rule in pod.run(f"{program} -t nat -S", 0).splitlines() if "--uid-owner" in rule]
        assert all("--uid-owner 5995 " in rule for rule in exempt), exempt
    assert json.loads((pod.shared / "redirection.json").read_text()) == {"exposedPorts": [8080]}


def check_redirection_after_failures(d: Deployment) -> None:
    """The CNI agent retries a failed copy of its plugin, and both redirection methods survive an interruption."""
    interrupted = wrap(d, "iptables-restore", 'iptables-restore "$@"; echo interrupted >&2; exit 1')
    check_interrupted_init(d, Pod(d, "own", 60, redirect={}), 0, interrupted)

    pod, network = Pod(d, "chained", 61, redirect={}, cni=True), d.dir / "net.d/10-test.conflist"
    d.run("mkdir net.d plugins")
    d.run("touch plugins/bridge")
    network.write_text(json.dumps({"cniVersion": "1.0.0", "name": "test", "plugins": [{"type": "bridge"}]}))
    directories = f"--netns-dir /run/netns --net-dir net.d --bin-dir {d.dir}/plugins --root-dir node-root"
    d.start("cni", f"{interrupted} praetor-k8s cni {directories}")
    wait_for("the plugin does not run", lambda: "not chained" in (d.dir / "cni.log").read_text())
    (d.dir / "node-root").symlink_to("/")
    check_interrupted_init(d, pod, 5996)
    assert ("--to-ports 15001" in pod.run("ip6tables -t nat -S", 0)) == (pod.settings["meshProxy"] == "built-in")
    wait_for("the plugin is chained", lambda: "praetor-cni" in network.read_text())
    d.kill("cni")


def check_reasons_for_waiting(d: Deployment) -> None:
    pod = Pod(d, "shop", 20, account="stranger")
    pod.register()
    servers = pod.settings["servers"]
    for account, changed, reason in [
        ("stranger", {}, "the login was refused"),
        ("web", {}, 'ServiceAccount must be named "shop"'),
        ("shop", {"serverName": "other.example"}, "the servers are unreachable"),
    ]:
        (d.dir / "shop.jwt").write_bytes(jwt(d, account))
        pod.settings["servers"] = servers | changed
        pod.start_sidecar()
        wait_for(f"the log says: {reason}", lambda: reason in pod.log())  # noqa: B023
        assert pod.status() == "503"
        pod.terminate()
        assert pod.exit_status() == 0
    pod.settings["servers"], pod.settings["redirect"] = servers, {}
    pod.ip = pod.primary_ip = "fd00::20"
    pod.register()
    assert "needs a pod with an IPv4 address" in pod.run("praetor-k8s connect-init", 0, fails=True)
    pod.settings["redirect"] = {"excludeUids": ["root"]}
    assert 'invalid excluded user ID "root"' in pod.run(
        "praetor-k8s connect-init", 0, fails=True
    )


def check_traffic(d: Deployment, web: Pod, api: Pod) -> None:
    wait_for(
        "web's startup hook returns",
        lambda: web.get("-m 60 127.0.0.1:20600/graceful_startup") == "ready",
    )
    assert web.status() == "200"
    wait_for(
        "web reaches api at its cluster IP", lambda: web.get(CLUSTER_IP) == "hello"
    )
    assert api.status("", 20400) == "200", "an exposed path"
    assert d.run("curl -fsS -m 5 [fd00::12]:20400") == "hello", "an exposed path at the primary address"
    assert api.get("[::1]:8080") == "hello"
    d.run(f"curl -sS -m 5 {api.ip}:8080", fails=True)
    assert d.run("curl -fsS -m 5 [fd00::12]:21000/ready") == "LIVE"
    assert api.get("[fd00::11]:21000/ready") == "LIVE", "an excluded IPv6 destination"
    for path in ["config_dump", "graceful_shutdown"]:
        assert web.status(path) == "404"
    secret = http(d, f"acl/token/{web.tokens()[0]}")["SecretID"]
    assert secret not in web.get("127.0.0.1:19000/config_dump") + web.log()
    web.run(f"ls {web.shared}/sidecar-0", fails=True)


def check_ipv6(d: Deployment, web: Pod, api: Pod) -> None:
    """The built-in proxy treats IPv6 like IPv4. With Envoy, IPv6 is refused."""
    is_refused = web.settings["meshProxy"] != "built-in"
    assert ("(7)" in d.run("curl -sS -m 5 [fd00::12]:8080", fails=True)) == is_refused, "inbound, without mTLS"
    if is_refused:
        for url in [f"[{CLUSTER_IPV6}]", "[fd00::12]:21000/ready"]:
            assert "(7)" in web.run(f"curl -sS -m 5 {url}", fails=True)
        return
    assert web.get(f"[{CLUSTER_IPV6}]") == web.get("[fd00::12]:8080") == "hello"
    assert api.get("[fd00::12]:8080") == "hello", "its own address"
    d.start("outside", "python3 -m http.server -b fd00::1 -d www 8081")
    wait_for("web reaches a server outside the mesh", lambda: web.get("[fd00::1]:8081") == "hello")


def check_probes(d: Deployment, web: Pod, api: Pod) -> None:
    """The sidecar reports the outcome of a probe, and nothing else, to callers without mTLS."""
    assert api.status("ready", 20300) == "200", "an open port"
    assert api.status("ready", 20301) == "503", "a closed port"
    assert d.run(f"curl -fsS {api.ip}:20302/private") == "OK", "a redirect"
    assert d.run("curl -fsS [fd00::12]:20302/private") == "OK", "at the primary address"
    assert api.status("private/", 20302) == "404", "another path"
    assert api.status("metrics", 20303) == "503", "HTTPS to a plain port"
    assert web.status("metrics", 20300) == "200", "HTTPS"


def probe_settings(listener: int, port: int, **request: Json) -> Json:
    """The settings of a probe."""
    return {"listenerPort": listener, "port": port, "timeoutSeconds": 20, "http": request or None}


def check_dns(web: Pod, api: Pod) -> None:
    for protocol in ["+notcp", "+tcp"]:
        assert web.run(f"dig +short {protocol} @127.0.0.1 api.service.consul") == api.ip
    assert web.run("dig +short @127.0.0.1 db.example") == ClusterDns.address


def check_metrics(d: Deployment, web: Pod, api: Pod) -> None:
    merged = d.run("curl -fsS [fd00::12]:20200/metrics")
    assert 'team="central"' in merged
    assert "\napp_requests 7" in merged
    tls = f"--cacert consul-agent-ca.pem --resolve server.dc1.consul:20200:{web.ip}"
    assert "envoy_server_live" in d.run(
        f"curl -fsS {tls} https://server.dc1.consul:20200/metrics"
    )


def check_new_token(d: Deployment, web: Pod, api: Pod) -> None:
    """After the token is deleted, the xDS stream fails at the next update and resumes with a new token."""
    (old,) = api.tokens()
    d.run(f"praetor acl token delete -accessor-id {old}", ADMIN)
    allow(d, "/other")
    wait_for(
        "api has logged in again and denies web",
        lambda: "RBAC" in web.run(f"curl -s {CLUSTER_IP}"),
    )
    assert len(api.tokens()) == 1
    if web.settings["meshProxy"] == "built-in":
        assert all("RBAC" in web.run(f"curl -s {url}") for url in [f"[{CLUSTER_IPV6}]", "[fd00::12]:8080"])


def replace_server(d: Deployment, web: Pod) -> None:
    """Moves the server to a new address. The old server vanishes without closing its connections."""
    assert outage(web) is None
    d.run(f"ip addr del {ClusterDns.address}/32 dev br0")
    d.kill("server")
    ClusterDns.address = "10.1.0.3"
    assert web.run("dig +short @127.0.0.1 db.example") == ClusterDns.address
    wait_for("web reports the outage", lambda: outage(web))
    start_server(d)
    allow(d, "/")


def state(pod: Pod) -> Json:
    return json.loads(pod.get("127.0.0.1:20600/praetor/state"))


def outage(pod: Pod) -> Json:
    return state(pod)["outage"]


def check_stale_configuration(d: Deployment) -> None:
    """A sidecar says why it does not follow its configuration, keeps serving, and notices the repair."""
    pod = Pod(d, "ledger", 25, lifecycle={"native": True})
    pod.register()
    pod.start_sidecar()
    wait_for("the sidecar is ready", lambda: pod.status() == "200")

    def reports(cause: str, words: str, seconds: int = 0) -> None:
        def is_reported() -> bool:
            found = outage(pod)
            return bool(found) and found["cause"] == cause and words in found["error"] and found["seconds"] >= seconds

        wait_for(f"the sidecar reports {cause}", is_reported)
        public = json.loads(d.run(f"curl -fsS {pod.ip}:21000/praetor/state"))["outage"]
        assert (public["cause"], public["error"], pod.status()) == (cause, None, "200"), public

    def recovers() -> None:
        wait_for("the sidecar follows again", lambda: outage(pod) is None)

    pod.register(Upstreams=[{"DestinationName": "api", "LocalBindPort": 20600}])
    reports("rejected", "")
    pod.register()
    recovers()
    http(d, "catalog/deregister", {"Node": "node-virtual", "ServiceID": "ledger-sidecar-proxy"})
    reports("unregistered", "shows no proxy")
    pod.register()
    recovers()
    (d.dir / "ledger.jwt").write_bytes(jwt(d, "stranger"))
    d.run(f"praetor acl token delete -accessor-id {pod.tokens()[0]}", ADMIN)
    pod.register(Config={"protocol": "tcp"})
    reports("login-refused", "logging in")
    (d.dir / "ledger.jwt").write_bytes(jwt(d, "web"))
    reports("denied", "service:write", seconds=2)
    # A token that does not suffice is replaced, in a running sidecar and in one that starts.
    (d.dir / "ledger.jwt").write_bytes(jwt(d, "ledger"))
    recovers()
    pod.terminate()
    assert pod.exit_status() == 0
    (d.dir / "ledger.jwt").write_bytes(jwt(d, "web"))
    pod.start_sidecar()
    wait_for("the sidecar has logged in as web", pod.tokens)
    (d.dir / "ledger.jwt").write_bytes(jwt(d, "ledger"))
    wait_for("the sidecar is ready with a new token", lambda: pod.status() == "200")
    pod.terminate()
    assert pod.exit_status() == 0


def check_gateways(d: Deployment) -> None:
    kinds = ["mesh", "ingress", "terminating", "api"]
    pods = [
        Pod(d, f"gw{kind}", 30 + n, lifecycle={"native": True})
        for n, kind in enumerate(kinds)
    ]
    for pod, kind in zip(pods, kinds, strict=True):
        pod.register(f"{kind}-gateway")
        pod.start_sidecar()
    wait_for(
        "all gateways are ready", lambda: all(pod.status() == "200" for pod in pods)
    )
    crashed, *others = pods
    crashed.get("-X POST 127.0.0.1:19000/quitquitquit")
    assert crashed.exit_status() == 1
    for pod in others:
        pod.terminate()
    assert [pod.exit_status() for pod in others] == [0, 0, 0]
    crashed.settings["meshProxy"] = "envoy"
    crashed.start_sidecar(without_envoy(d))
    assert crashed.exit_status() == 1
    assert "this image has no envoy" in crashed.log()


def check_replaced_ca(d: Deployment) -> None:
    """A gateway that mounts the CA certificate reloads the file when it changes."""
    pod = Pod(d, "edge", 35, caPem=None, lifecycle={"native": True})
    d.run("praetor tls ca create -domain old")
    pod.settings["servers"]["caFile"] = "old-agent-ca.pem"
    pod.register("mesh-gateway")
    pod.start_sidecar()
    wait_for("the gateway distrusts the server", lambda: "the servers are unreachable" in pod.log())
    d.run("cp consul-agent-ca.pem next-ca.pem")
    d.run("mv next-ca.pem old-agent-ca.pem")
    wait_for("the gateway has its configuration", lambda: pod.status() == "200")
    assert len(state(pod)["caFingerprints"]) == 1
    for damage in ["truncate -s 0", "rm"]:
        d.run(f"{damage} old-agent-ca.pem")
        assert state(pod)["caFingerprints"] is None, damage
    pod.terminate()
    assert pod.exit_status() == 0


def without_envoy(d: Deployment) -> str:
    """A command prefix that takes Envoy off the PATH."""
    directory = d.dir / "small-image"
    if not directory.exists():
        directory.mkdir()
        for program in ["praetor", "praetor-k8s"]:
            (directory / program).symlink_to(d.dir / "bin" / program)
    return f"env PATH={directory}"


def rotate_ca(d: Deployment, bundle: str) -> None:
    """Adds a new CA to a file, and restarts the server with a certificate from it."""
    d.run("rm consul-agent-ca.pem consul-agent-ca-key.pem dc1-server-consul-0.pem dc1-server-consul-0-key.pem")
    d.run("praetor tls ca create")
    d.run("praetor tls cert create -server")
    with (d.dir / bundle).open("a") as file:
        file.write((d.dir / "consul-agent-ca.pem").read_text())
    d.kill("server")
    d.run(f"ip addr del {ClusterDns.address}/32 dev br0")
    start_server(d)


def start_built_in_proxies(d: Deployment) -> tuple[Pod, Pod]:
    db, client = Pod(d, "db", 40, caPem=None), Pod(d, "client", 41)
    d.run("cp consul-agent-ca.pem db-ca.pem")
    db.settings["servers"]["caFile"] = "db-ca.pem"
    http(d, "config", {"Kind": "service-defaults", "Name": "db", "Protocol": "tcp"})
    http(
        d,
        "config",
        {
            "Kind": "service-intentions",
            "Name": "db",
            "Sources": [{"Name": "client", "Action": "allow"}],
        },
    )
    db.register()
    client.register(Upstreams=[{"DestinationName": "db", "LocalBindPort": 5432}])
    db.start_application()
    db.settings["meshProxy"], client.settings["meshProxy"] = "auto", "built-in"
    db.start_sidecar(without_envoy(d))
    client.start_sidecar()
    wait_for(
        "the built-in proxies carry a request",
        lambda: client.get("127.0.0.1:5432") == "hello",
    )
    assert db.status() == client.status() == "200"
    assert all('"praetor/' in pod.get("127.0.0.1:19000/server_info") for pod in [db, client])
    return db, client


def check_built_in_proxy(d: Deployment, db: Pod, client: Pod) -> None:
    """The built-in proxy keeps running while the CA rotates. The other pods lose their connection to the server."""
    rotate_ca(d, "db-ca.pem")
    d.run(f"curl -fsS -H 'X-Consul-Token: {MANAGEMENT}' -X DELETE 127.0.0.1:8500/v1/config/service-intentions/db")
    wait_for("db's proxy follows the server with the new CA", lambda: client.run("curl -sS -m 5 127.0.0.1:5432", fails=True))
    assert db.status() == "200"
    # The shutdown hook stops a sidecar even while its application is still listening.
    db.get("-X POST 127.0.0.1:20600/graceful_shutdown")
    assert db.exit_status() == 0


def check_namespace(d: Deployment) -> Pod:
    """Checks that login, xDS and DNS use the pod's namespace. As a side effect, replaces the key that signs pod JWTs."""
    d.run("praetor namespace create -name team", ADMIN)
    create_auth_method(d, ADMIN, "-namespace team")
    pod = Pod(
        d,
        "cart",
        50,
        namespace="team",
        login={"method": "pods", "namespace": "team"},
        dnsDomain="consul",
    )
    pod.register()
    pod.start_sidecar()
    wait_for("a sidecar in another namespace is ready", lambda: pod.status() == "200")
    assert pod.run("dig +short -p 8600 @127.0.0.1 cart.service.consul") == pod.ip
    return pod


def check_shutdown(d: Deployment, web: Pod, api: Pod, idle: Pod) -> None:
    """In-flight and late requests are served, and idle sidecars exit before the grace period ends."""
    d.start("slow", web.inside(f"curl -fsS {CLUSTER_IP}/slow"))
    active = "127.0.0.1:19000/stats?filter=public_listener.downstream_rq_active"
    wait_for("a request is in progress", lambda: api.get(active).endswith(": 1"))
    for pod in [web, api]:
        pod.terminate()
    wait_for(
        "the sidecars are no longer ready",
        lambda: web.status() == api.status() == "503",
    )
    assert web.get(CLUSTER_IP) == "hello"
    idle.terminate()
    assert idle.exit_status() == 0
    assert web.status() == "503", (
        "web's sidecar was stopped earlier, but has a request in progress"
    )
    (d.dir / "www/slow").write_text("")
    assert d.processes["slow"].wait(TIMEOUT) == 0
    assert web.exit_status() == 0
    assert api.status() == "503", (
        "api's sidecar is as idle as web's, but its application still runs"
    )
    d.kill("api-app")
    assert api.exit_status() == 0
    assert not web.tokens() + api.tokens()


def main(d: Deployment) -> None:
    set_up(d)
    scrape = {"port": 20200, "path": "/metrics"}
    tls = {"caFile": "consul-agent-ca.pem", "certFile": "dc1-server-consul-0.pem"}
    tls["keyFile"] = "dc1-server-consul-0-key.pem"
    merge = {"port": 8080, "path": "/metrics", "localPort": 20100}
    web = Pod(
        d, "web", 11, redirect={"excludeInboundPorts": ["20300"]}, dnsDomain="consul", metrics=scrape | {"tls": tls}
    )
    web.settings["lifecycle"] = {"startupGraceSeconds": 60}
    redirect = {"excludeOutboundCidrs": ["fd00::11"], "excludeInboundPorts": ["20300:20303"]}
    api = Pod(d, "api", 12, redirect=redirect, metrics=scrape | {"merge": merge})
    # api is a pod of a dual-stack cluster that prefers IPv6.
    api.primary_ip = "fd00::12"
    web.probes = [probe_settings(20300, 20200, path="/metrics", tls=True)]
    api.probes = [
        probe_settings(20300, 8080),
        probe_settings(20301, 8081),
        probe_settings(20302, 8080, path="/private"),
        probe_settings(20303, 8080, path="/metrics", tls=True),
    ]
    api.start_application()
    check_init(d, web, api)
    web.start_sidecar()
    api.start_sidecar()
    check_reasons_for_waiting(d)
    check_traffic(d, web, api)
    check_ipv6(d, web, api)
    check_probes(d, web, api)
    check_dns(web, api)
    check_metrics(d, web, api)
    check_new_token(d, web, api)
    replace_server(d, web)
    # Run these checks while web and api are detecting that their server is gone.
    check_redirection_after_failures(d)
    check_gateways(d)
    check_stale_configuration(d)
    check_replaced_ca(d)
    db, client = start_built_in_proxies(d)
    idle = check_namespace(d)
    wait_for(
        "api gets its intentions from the new server",
        lambda: web.get(CLUSTER_IP) == "hello",
    )
    wait_for(
        "web resolves through the new server",
        lambda: api.ip in web.run("dig @127.0.0.1 api.service.consul"),
    )
    wait_for("web's outage is over", lambda: outage(web) is None)
    check_shutdown(d, web, api, idle)
    check_built_in_proxy(d, db, client)


if __name__ == "__main__":
    with isolated("praetor", "praetor-k8s", "envoy") as deployment:
        started = time.monotonic()
        main(deployment)
        print(f"ok: sidecar ({time.monotonic() - started:.1f} s)")
