"""The process around the built-in proxy: `proxy_process.py PRAETOR`, as root.

It covers the sources of plans, Envoy's command line, the admin API, signals, hot restarts, draining, and the transparent proxy over IPv6.
"""

import contextlib
import http.server
import json
import os
import signal
import socket
import threading
import urllib.request
import uuid
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from datacenter import Json, ask
from deployment import TIMEOUT, Deployment, answers, isolated, wait_for
from scripted_tcp import receive

TOKEN = str(uuid.uuid4())
AGENT = f"""
server = true
bootstrap = true
bind_addr = "127.0.0.1"
ports {{ grpc_tls = 8503 dns = -1 }}
acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{TOKEN}" }} }}
tls {{ grpc {{ cert_file = "dc1-server-consul-0.pem" key_file = "dc1-server-consul-0-key.pem" }} }}
"""
TRUST = "-grpc-ca-file consul-agent-ca.pem"
UPSTREAM, METRICS, WEB_ADMIN, API_ADMIN = 9191, 9102, 19001, 19002


def put(path: str, body: Json) -> None:
    answer = ask(8500, f"/v1/{path}", method="PUT", headers={"X-Consul-Token": TOKEN}, body=json.dumps(body).encode())
    assert answer.status == 200, answer.text


def register(name: str, port: int, application: int = 8080, address: str = "", **proxy: Json) -> None:
    check = {"Name": "passes", "TCP": "127.0.0.1:8500", "Interval": "1s", "Status": "passing"}
    sidecar = {"Address": address, "Port": port, "Proxy": proxy, "Checks": [check]}
    put("agent/service/register", {"Name": name, "Port": application, "Connect": {"SidecarService": sidecar}})


def intend(action: str) -> None:
    put("config", {"Kind": "service-intentions", "Name": "api", "Sources": [{"Name": "*", "Action": action}]})


def log(d: Deployment, name: str) -> str:
    return (d.dir / f"{name}.log").read_text()


def stat(admin: int, name: str) -> str:
    return ask(admin, f"/stats?filter={name}$").text.rpartition(": ")[2].strip()


def start_agent(d: Deployment) -> None:
    d.start("agent", "praetor agent -node one -data-dir data -config-file agent.hcl")
    wait_for("the agent has a CA", lambda: d.run("praetor connect ca get-config"))


def set_up(d: Deployment) -> None:
    d.env["CONSUL_HTTP_TOKEN"] = TOKEN
    (d.dir / "agent.hcl").write_text(AGENT)
    (d.dir / "www").mkdir()
    (d.dir / "www/index.html").write_text("i am api\n")
    # A request for this FIFO blocks until the test opens it for writing.
    os.mkfifo(d.dir / "www/slow")
    for command in ["ca create", "cert create -server", "ca create -domain other"]:
        d.run(f"praetor tls {command}")
    start_agent(d)
    d.start("application", "python3 -m http.server -b 127.0.0.1 -d www 8080")
    put("config", {"Kind": "service-defaults", "Name": "api", "Protocol": "http"})
    intend("allow")
    register("api", 21001)
    upstreams = [{"DestinationName": "api", "LocalBindPort": UPSTREAM}]
    register("web", 21002, Upstreams=upstreams, Config={"envoy_prometheus_bind_addr": f"127.0.0.1:{METRICS}"})


def check_xds(d: Deployment) -> None:
    """Both proxies use xDS over TLS. One has only a bootstrap file, so it cannot fall back to the HTTP API."""
    bootstrap = d.run(f"praetor connect envoy -bootstrap -sidecar-for api -admin-bind 127.0.0.1:{API_ADMIN} {TRUST}")
    (d.dir / "api.json").write_text(bootstrap)
    assert "OK" in d.run("praetor --mode validate -c api.json")
    d.start("api", "praetor -c api.json -l info --concurrency 2 --disable-hot-restart --base-id 1", {"CONSUL_HTTP_TOKEN": ""})
    d.start("web", f"praetor connect envoy -built-in -sidecar-for web -admin-bind 127.0.0.1:{WEB_ADMIN} {TRUST}")
    wait_for("web reaches api", lambda: answers(UPSTREAM, "api"))
    assert "ignores Envoy's option --base-id" in log(d, "api")
    assert "HTTP API" not in log(d, "web")
    d.kill("agent")
    wait_for("api notices the outage", lambda: stat(API_ADMIN, "connected_state") == "0")
    assert answers(UPSTREAM, "api")
    assert ask(API_ADMIN, "/ready").text == "LIVE\n"
    start_agent(d)
    intend("deny")
    wait_for("api follows the restarted agent", lambda: ask(UPSTREAM).status == 403)
    intend("allow")
    wait_for("web reaches api again", lambda: answers(UPSTREAM, "api"))


def check_admin(d: Deployment) -> None:
    series = [line for line in ask(METRICS, "/metrics").text.splitlines() if line.startswith("envoy_cluster_upstream_rq_xx")]
    labels = ['consul_source_service="web"', 'consul_destination_service="api"', 'envoy_response_code_class="2"']
    assert any(all(label in line for label in labels) and not line.endswith(" 0") for line in series), series
    assert ask(METRICS, "/config_dump").status == 404
    dump = ask(WEB_ADMIN, "/config_dump").text
    assert "BEGIN CERTIFICATE" in dump
    assert "PRIVATE KEY" not in dump
    assert TOKEN not in dump
    assert ask(WEB_ADMIN, "/quitquitquit").status == 405
    assert "proxy: debug" in ask(WEB_ADMIN, "/logging?level=debug", method="POST").text
    endpoint = f"-envoy-admin-endpoint 127.0.0.1:{WEB_ADMIN}"
    assert "\n  api\n" in d.run(f"praetor troubleshoot upstreams {endpoint}")
    diagnosis = d.run(f"praetor troubleshoot proxy -upstream-envoy-id api {endpoint}")
    assert all(text in diagnosis for text in ["Certificates are valid", "Upstream resources are valid"]), diagnosis


def check_untrusted_agent(d: Deployment) -> None:
    register("wary", 21003)
    flags = "-sidecar-for wary -admin-bind 127.0.0.1:19003 -grpc-ca-file other-agent-ca.pem"
    (d.dir / "wary.json").write_text(d.run(f"praetor connect envoy -bootstrap {flags}"))
    d.start("wary", "praetor -c wary.json")
    wait_for("a certificate of another CA is refused", lambda: "invalid peer certificate" in log(d, "wary"))
    assert ask(19003, "/ready").status == 503
    assert ask(19003, "/quitquitquit", method="POST").status == 200
    assert d.processes["wary"].wait(TIMEOUT) == 0


def check_busy_port(d: Deployment) -> None:
    """If a port is busy, `connect proxy` exits. When run in place of Envoy, the proxy reports the listener and retries."""
    register("late", 21004)
    with socket.create_server(("0.0.0.0", 21004)):
        assert "21004" in d.run("praetor connect proxy -sidecar-for late", fails=True)
        d.start("late", f"praetor connect envoy -built-in -sidecar-for late -admin-bind 127.0.0.1:19004 {TRUST}")
        wait_for("the agent shows the NACK", lambda: "cannot bind" in proxies())
        assert ask(19004, "/ready").status == 503
    wait_for("the proxy binds the port", lambda: ask(19004, "/ready").status == 200)
    wait_for("the NACK is withdrawn", lambda: "cannot bind" not in proxies())


def check_hot_restart_beside_a_busy_port(d: Deployment) -> None:
    """A port that the old process could not bind either does not hold up the new one."""
    upstreams = [{"DestinationName": "api", "LocalBindPort": 9700}, {"DestinationName": "db", "LocalBindPort": 9701}]
    register("crowded", 21040, Upstreams=upstreams)
    command = f"praetor connect envoy -built-in -sidecar-for crowded -admin-bind 127.0.0.1:19008 {TRUST} -- --hot-restart-socket crowded.sock"
    with socket.create_server(("127.0.0.1", 9701)):
        d.start("crowded-0", command)
        wait_for("the first process serves", lambda: answers(9700, "api") and "cannot bind" in proxies())
        d.start("crowded-1", command)
        assert d.processes["crowded-0"].wait(TIMEOUT) == 0
        assert answers(9700, "api")
    wait_for("the NACK is withdrawn", lambda: "cannot bind" not in proxies())


def proxies() -> str:
    return ask(8500, "/v1/agent/connect/proxies", headers={"X-Consul-Token": TOKEN}).text


def check_fallback(d: Deployment) -> None:
    """Without Envoy, sidecars need neither a reachable gRPC port nor an admin port of their own."""
    for number, (name, flags) in enumerate([("first", "-grpc-addr 127.0.0.1:1"), ("second", "")]):
        register(name, 21010 + number, Upstreams=[{"DestinationName": "api", "LocalBindPort": 9200 + number}])
        d.start(name, f"praetor connect envoy -sidecar-for {name} {flags}")
        wait_for(f"{name} reaches api", lambda: answers(9200 + number, "api"))  # noqa: B023
        assert "using the HTTP API" in log(d, name)
    assert "no admin API" in log(d, "second")
    listener = {"Port": 9300, "Protocol": "http", "Services": [{"Name": "api", "Hosts": ["x"]}]}
    d.start("ingress", "praetor connect envoy -gateway ingress -register -service edge -address 127.0.0.1:9301")
    wait_for("a gateway without listeners is ready", lambda: ask(9301, "/ready").status == 200)
    put("config", {"Kind": "ingress-gateway", "Name": "edge", "Listeners": [listener]})
    wait_for("the gateway reaches api", lambda: answers(9300, "api"))


class OlderAgent(http.server.BaseHTTPRequestHandler):
    """Simulates a 0.1 agent by forwarding requests without the parameter that it does not know."""

    def do_GET(self) -> None:
        url = f"http://127.0.0.1:8500{self.path.replace('plan=', 'unknown=')}"
        request = urllib.request.Request(url, headers={"X-Consul-Token": TOKEN})
        # If the real agent returns an error status or has stopped, close the connection without a response.
        with contextlib.suppress(OSError), urllib.request.urlopen(request) as response:
            body = response.read()
            self.send_response(200)
            self.send_header("X-Consul-ContentHash", response.headers.get("X-Consul-ContentHash", ""))
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


def check_older_agent(d: Deployment) -> None:
    threading.Thread(target=http.server.ThreadingHTTPServer(("127.0.0.1", 8400), OlderAgent).serve_forever, daemon=True).start()
    register("db", 21006)
    register("job", 21007, Upstreams=[{"DestinationName": "db", "LocalBindPort": 9400}])
    d.run("praetor intention create job db")
    for name in ["db", "job"]:
        d.start(name, f"praetor connect proxy -http-addr 127.0.0.1:8400 -sidecar-for {name}")
    wait_for("proxies of an older agent carry TCP", lambda: answers(9400, "api"))
    d.run("praetor intention delete job db")
    wait_for("they follow its intentions", lambda: ask(9400).status == 0)


def check_ipv6(d: Deployment, tool: str) -> None:
    """Checks IPv6 redirection of this namespace with one firewall tool. `far` is another host."""
    directory = d.dir / tool
    directory.mkdir()
    for program in Path("/usr/sbin").glob(f"{tool}*"):
        (directory / program.name).symlink_to(program)
    redirect = f"env PATH={directory} bin/praetor connect redirect-traffic -proxy-id clear-sidecar-proxy -proxy-uid 0"
    assert "needs -ipv6" in d.run(f"{redirect} -exclude-outbound-cidr fd00::3", fails=True)
    d.run(f"{redirect} -ipv6 -exclude-outbound-cidr fd00::3")
    curl = "setpriv --reuid 1000 curl -fsS -m 5"
    wait_for(f"{tool}: a call to an instance gets mTLS", lambda: d.run(f"{curl} [fd00::4]:21008") == "i am api")
    before = int(stat(19005, "original-destination.upstream_cx_total") or 0)
    for address in ["fd00::2", "fd00::3"]:
        assert d.run(f"{curl} [{address}]:8081") == "i am api"
    assert int(stat(19005, "original-destination.upstream_cx_total")) == before + 1, "only one is excluded"
    assert "(7)" not in d.run("nsenter --net=/run/netns/far curl -sS -m 5 [fd00::1]:8082", fails=True), "it needs mTLS"


def check_transparent_proxy(d: Deployment) -> None:
    d.run("mount -t tmpfs tmpfs /run")
    for command in [
        "netns add far",
        "link add near up type veth peer name eth0 netns far",
        "-n far link set eth0 up",
        "address add fd00::1/64 dev near nodad",
        "address add fd00::4/64 dev near nodad",
        "-n far address add fd00::2/64 dev eth0 nodad",
        "-n far address add fd00::3/64 dev eth0 nodad",
    ]:
        d.run(f"ip {command}")
    d.start("far", "nsenter --net=/run/netns/far python3 -m http.server -b :: -d www 8081")
    d.start("near", "python3 -m http.server -b :: -d www 8082")
    wait_for("both hosts serve", lambda: d.run("curl -fsS [fd00::2]:8081") and d.run("curl -fsS [fd00::1]:8082"))
    register("direct", 21008, address="fd00::4", TransparentProxy={"DialedDirectly": True})
    d.run("praetor intention create clear direct")
    d.start("direct", "praetor connect proxy -sidecar-for direct")
    register("clear", 21005, 8082, Mode="transparent")
    d.start("clear", "praetor connect proxy -sidecar-for clear -admin-bind 127.0.0.1:19005")
    check_ipv6(d, "nft")
    d.run("nft flush ruleset")
    check_ipv6(d, "ip")


def check_signals(d: Deployment) -> None:
    for rotation in (signal.SIGUSR1, signal.SIGHUP):
        d.processes["web"].send_signal(rotation)
    for path, ready in (("/reopen_logs", 200), ("/healthcheck/fail", 503), ("/healthcheck/ok", 200)):
        assert (ask(WEB_ADMIN, path, method="POST").status, ask(WEB_ADMIN, "/ready").status) == (200, ready), path
        assert answers(UPSTREAM, "api")


def check_hot_restart(d: Deployment) -> None:
    """No connection is refused during a hot restart, even one that fails."""
    command = "praetor connect proxy -hot-restart-socket hot.sock -admin-bind 127.0.0.1:19006 -register -listen 127.0.0.1:21020"
    command += " -service-addr 127.0.0.1:8080 -upstream api:9500"
    d.start("hot-0", f"{command} -service hot -upstream db:9501")
    wait_for("the first process serves", lambda: answers(9500, "api"))
    done = threading.Event()

    def load() -> None:
        while not done.is_set():
            assert answers(9500, "api")
            assert ask(19006, "/ready").status == 200

    with ThreadPoolExecutor(1) as pool, contextlib.ExitStack() as stack:
        stack.callback(done.set)
        loading = pool.submit(load)
        assert "another proxy" in d.run(f"{command} -service other", fails=True)
        assert "not a socket" in d.run("praetor connect proxy -sidecar-for web -hot-restart-socket agent.hcl", fails=True)
        assert "cannot listen" in d.run(f"{command} -service hot -upstream db:8500", fails=True)
        for number in range(3):
            assert d.processes[f"hot-{number}"].poll() is None
            d.start(f"hot-{number + 1}", f"{command} -service hot")
            assert d.processes[f"hot-{number}"].wait(TIMEOUT) == 0
    loading.result()
    assert "hot-proxy" in d.run("praetor catalog services")
    assert ":9501 " not in d.run("ss -ltn")

    os.chmod(d.dir / "hot.sock", 0o777)
    steal = "import socket; s = socket.socket(socket.AF_UNIX); s.connect('hot.sock'); print(s.recv(1))"
    assert d.run(f'setpriv --reuid 1000 python3 -c "{steal}"') == "b''"
    wait_for("another user is refused", lambda: "runs as another user" in log(d, "hot-3"))
    d.kill("hot-3")
    d.start("hot-4", f"{command} -service hot")
    wait_for("a process starts after a crash", lambda: answers(9500, "api"))

    with socket.socket(socket.AF_UNIX) as successor:
        successor.connect(str(d.dir / "hot.sock"))
        successor.sendall(b"\0\x11default/hot-proxy")
        while (message := successor.recv(1)) != b"E":
            assert message == b"S"
        d.processes["hot-4"].terminate()
        assert d.processes["hot-4"].wait(TIMEOUT) == 0
    registered = ask(8500, "/v1/agent/service/hot-proxy", headers={"X-Consul-Token": TOKEN})
    assert registered.status == 200, "a signal during a takeover leaves the registration to the successor"


def check_drain(d: Deployment) -> None:
    """After SIGTERM a request in progress completes, and the application keeps its upstreams. An idle connection does not delay the exit."""
    upstreams = [{"DestinationName": "api", "LocalBindPort": 9600}, {"DestinationName": "db", "LocalBindPort": 9601}]
    register("leaving", 21030, Upstreams=upstreams)
    d.run("praetor intention create leaving db")
    command = "praetor connect proxy -sidecar-for leaving -admin-bind 127.0.0.1:19007 -drain-time-s 3600 -hot-restart-socket leaving.sock"
    d.start("leaving", command)
    (d.dir / "www/large").write_bytes(bytes(30 << 20))
    wait_for("it reaches its upstreams", lambda: answers(9600, "api") and answers(9601, "api"))
    waiting, paused, idle = (socket.create_connection(("127.0.0.1", 9601), TIMEOUT) for _ in range(3))
    with waiting, paused, idle:
        paused.sendall(b"GET /large HTTP/1.0\r\n\r\n")
        paused.recv(1)
        waiting.sendall(b"GET / HTTP/1.0\r\n")
        d.start("slow", "curl -fsS 127.0.0.1:9600/slow")
        wait_for("a request is in progress", lambda: stat(API_ADMIN, "public_listener.downstream_rq_active") == "1")
        d.processes["leaving"].send_signal(signal.SIGTERM)
        wait_for("its public port closes", lambda: ask(19007, "/ready").text == "DRAINING\n" and ":21030 " not in d.run("ss -ltn"))
        assert receive(idle) == (b"", "reset")
        assert answers(9600, "api")
        waiting.sendall(b"\r\n")
        assert b"i am api" in receive(waiting)[0]
        d.start("successor", command)
        wait_for("a process that starts during the drain takes over", lambda: ask(19007, "/ready").status == 200)
        assert receive(paused)[1] == "closed"
    (d.dir / "www/slow").write_text("")
    assert d.processes["slow"].wait(TIMEOUT) == 0
    assert d.processes["leaving"].wait(TIMEOUT) == 0


if __name__ == "__main__":
    with isolated("praetor") as deployment:
        set_up(deployment)
        check_xds(deployment)
        check_admin(deployment)
        check_untrusted_agent(deployment)
        check_busy_port(deployment)
        check_fallback(deployment)
        check_older_agent(deployment)
        check_signals(deployment)
        check_hot_restart(deployment)
        check_hot_restart_beside_a_busy_port(deployment)
        check_drain(deployment)
        check_transparent_proxy(deployment)
