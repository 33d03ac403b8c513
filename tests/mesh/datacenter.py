"""A single-server datacenter with real proxies, and assertions about its traffic."""

import contextlib
import http.client
import json
import os
import re
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Self

type Json = Any
"""Any JSON value."""

PATIENCE = float(os.environ.get("PRAETOR_TEST_TIMEOUT", "120"))
"""The deadline of every wait, in seconds."""

SEED = int(os.environ.get("PRAETOR_SEED", "1"))
"""The seed of the randomized cases."""

SYSTEM_PATH = "/usr/sbin:/usr/bin:/sbin:/bin"

ANY_TTL = {"Name": "none", "TTL": "1h", "Status": "passing"}

PROXIES = {"envoy": (False,), "built-in": (True,), "mixed": (False, True), "mixed-reverse": (True, False)}
"""Maps each proxy mix to a repeating pattern that says, in start order, which proxies are built-in."""


def is_built_in(proxies: str, number: int) -> bool:
    """Whether the proxy at position `number` in start order is the built-in one."""
    return PROXIES[proxies][number % len(PROXIES[proxies])]


def duration(name: str, milliseconds: int) -> str:
    """Formats a duration as in the plan dump of a built-in proxy."""
    return f'"{name}":{{"nanos":{milliseconds % 1000 * 1_000_000},"secs":{milliseconds // 1000}}}'


@dataclass
class Programs:
    """The programs under test."""

    praetor: Path
    envoy: Path
    proxies: str = "envoy"
    """Which proxy implementations to run: a key of `PROXIES`."""
    always_envoy: tuple[str, ...] = ()
    """The proxies that need an Envoy-only feature."""


@dataclass
class Answer:
    """An HTTP response. The status is 0 if the connection closed without one."""

    status: int = 0
    text: str = ""
    headers: dict[str, str] = field(default_factory=dict)
    certificate: Json = None
    """The server's certificate, if the connection used TLS."""


_first, _last = map(int, os.environ.get("PRAETOR_TEST_PORTS", "61184:65535").split(":"))
_ports = iter(range(_first, _last + 1))


def free_port() -> int:
    """The next port of this test's block, which is outside the kernel's ephemeral range."""
    port = next(_ports, None)
    assert port, f"the ports {_first} to {_last} are used up"
    return port


class _Http(http.client.HTTPConnection):
    """An HTTP connection to this machine for any `Host`, whose SNI can differ from that host."""

    def __init__(self, port: int, sni: str | None, timeout: float, address: str, source: str | None) -> None:
        super().__init__(address, port, timeout=timeout, source_address=None if source is None else (source, 0))
        self.sni = sni
        self.certificate: bytes | None = None

    def connect(self) -> None:
        super().connect()
        if self.sni is not None:
            trusting = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            trusting.check_hostname = False
            trusting.verify_mode = ssl.CERT_NONE
            secured = trusting.wrap_socket(self.sock, server_hostname=self.sni)
            self.certificate = secured.getpeercert(binary_form=True)
            self.sock = secured


def ask(
    port: int,
    path: str = "/",
    *,
    host: str = "x",
    method: str = "GET",
    headers: dict[str, str] | None = None,
    sni: str | None = None,
    body: bytes | None = None,
    timeout: float = 10.0,
    address: str = "127.0.0.1",
    source: str | None = None,
) -> Answer:
    """Sends one HTTP request. With `sni`, uses TLS without verifying the server."""
    connection = _Http(port, sni, timeout, address, source)
    try:
        connection.putrequest(method, path, skip_host=True)
        connection.putheader("Host", host)
        connection.putheader("Connection", "close")
        for name, value in (headers or {}).items():
            connection.putheader(name, value)
        if body is not None:
            connection.putheader("Content-Length", str(len(body)))
        connection.endheaders(body)
        answer = connection.getresponse()
        text = answer.read().decode(errors="replace")
        told = {name.lower(): value for name, value in answer.getheaders()}
        return Answer(answer.status, text, told, connection.certificate)
    except (OSError, http.client.HTTPException):
        return Answer()
    finally:
        connection.close()


class _Application(BaseHTTPRequestHandler):
    """Responds with its name and the request. `/status/503` returns that status, and `/never` never responds."""

    protocol_version = "HTTP/1.1"
    name = ""

    def answer(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        if self.path == "/never":
            self.rfile.read()
            return
        asked = "".join(f"{name.lower()}: {value}\n" for name, value in self.headers.items())
        body = f"i am {self.name}\n{self.command} {self.path}\n{asked}".encode()
        status = int(self.path.removeprefix("/status/")[:3]) if self.path.startswith("/status/") else 200
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Application", self.name)
        self.send_header("X-Extra", "1")
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_POST = do_PUT = do_DELETE = do_PATCH = answer

    def log_message(self, format: str, *args: Any) -> None:
        """Logs nothing, since the response echoes the request."""


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 64

    def handle_error(self, request: Any, client_address: Any) -> None:
        """Ignores clients that disconnect early. The test case reports any resulting failure."""


def application(name: str, address: str = "127.0.0.1", port: int = 0) -> int:
    """Starts an application that responds with its name, and returns its port."""
    server = _Server((address, port), type("Named", (_Application,), {"name": name}))
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server.server_port


def upstream(name: str, port: int, **more: Json) -> Json:
    """An upstream of a sidecar."""
    return {"DestinationName": name, "LocalBindPort": port, **more}


class Datacenter:
    """A context manager that runs an agent and the proxies that it configures.

    The agent is a server, or a client beside one.
    """

    def __init__(self, programs: Programs, name: str = "dc1", *, client: bool = False, more: str = "", dns: int = -1) -> None:
        self.programs = programs
        self.name = name
        self.client = client
        self.dir = Path(tempfile.mkdtemp(prefix=f"mesh-{name}-"))
        self.http, self.lan, self.wan, self.rpc, self.grpc = (free_port() for _ in range(5))
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self.admins: dict[str, int] = {}
        self.built_in: dict[str, bool] = {}
        """Whether each proxy is the built-in one. A case can force the choice by setting an entry beforehand."""
        self.arguments: dict[str, tuple[str, ...]] = {}
        (self.dir / "server.hcl").write_text(
            f"""data_dir = "{self.dir}/server"
datacenter = "{name}"
server = true
bootstrap = true
bind_addr = "127.0.0.1"
node_name = "{name}-one"
performance {{ raft_multiplier = 1 }}
{"" if "connect {" in more else "connect { enabled = true }"}
ports {{ http = {self.http} dns = {dns} serf_lan = {self.lan} serf_wan = {self.wan} server = {self.rpc} grpc = {self.grpc} grpc_tls = -1 }}
{more}
"""
        )

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as failing:
            failing.push(self)
            self.agent("server", "-one")
            if self.client:
                self.start_client(self.lan)
            failing.pop_all()
        return self

    def start_client(self, join: int) -> None:
        """Starts a client agent that joins the gossip port `join`. All later API requests go to this agent."""
        self.http, lan, self.grpc = (free_port() for _ in range(3))
        (self.dir / "client.hcl").write_text(
            f"""data_dir = "{self.dir}/client"
datacenter = "{self.name}"
bind_addr = "127.0.0.1"
node_name = "{self.name}-two"
retry_join = ["127.0.0.1:{join}"]
ports {{ http = {self.http} dns = -1 serf_lan = {lan} grpc = {self.grpc} grpc_tls = -1 }}
"""
        )
        self.agent("client", "-two")

    def agent(self, name: str, node: str) -> None:
        """Starts an agent with the configuration file named after it, and waits until it is in the catalog."""
        self.run(name, [str(self.programs.praetor), "agent", "-config-file", str(self.dir / f"{name}.hcl")])
        self.until(
            f"the {name} is up",
            lambda: (self.get("/v1/connect/ca/roots"), self.get("/v1/catalog/nodes")),
            lambda seen: "RootCert" in str(seen[0]) and node in str(seen[1]),
        )

    def __exit__(self, kind: object, *_: object) -> None:
        for program in self.running.values():
            program.terminate()
        for program in self.running.values():
            try:
                program.wait(5)
            except subprocess.TimeoutExpired:
                program.kill()
                program.wait()
        if kind is None:
            shutil.rmtree(self.dir, ignore_errors=True)

    # The agent's API

    def call(self, method: str, path: str, body: Json = None) -> Answer:
        """Sends a request to the agent."""
        return ask(self.http, path, method=method, body=None if body is None else json.dumps(body).encode())

    def get(self, path: str) -> Json:
        """Returns the agent's JSON response, or `None` if it is not JSON."""
        with contextlib.suppress(json.JSONDecodeError):
            return json.loads(self.call("GET", path).text)
        return None

    def put(self, path: str, body: Json = None) -> None:
        """Sends a PUT request that must succeed."""
        answer = self.call("PUT", path, body)
        assert answer.status == 200, f"{path}: {answer.status} {answer.text}"

    def entry(self, kind: str, name: str, **more: Json) -> None:
        """Writes a configuration entry."""
        # The `mesh` entry is a singleton and takes no name.
        self.put("/v1/config", {"Kind": kind, **({} if kind == "mesh" else {"Name": name}), **more})

    def intention(self, source: str, destination: str, action: str) -> None:
        """Writes an allow or deny intention."""
        self.put(f"/v1/connect/intentions/exact?source={source}&destination={destination}", {"Action": action})

    def without_intention(self, source: str, destination: str) -> None:
        """Deletes an intention."""
        self.call("DELETE", f"/v1/connect/intentions/exact?source={source}&destination={destination}")

    # Processes

    def run(self, name: str, command: list[str], env: dict[str, str] | None = None) -> None:
        """Starts a program, and logs its output to a file named after it."""
        log: IO[bytes]
        with (self.dir / f"{name}.log").open("ab") as log:
            clean = {"PATH": SYSTEM_PATH, "HOME": str(self.dir), "TMPDIR": str(self.dir)}
            self.running[name] = subprocess.Popen(
                command, cwd=self.dir, env={**clean, **(env or {})}, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def stop(self, name: str) -> None:
        """Kills a program, simulating a machine failure."""
        program = self.running.pop(name)
        program.kill()
        program.wait()

    def service(
        self,
        name: str,
        *upstreams: Json,
        ident: str | None = None,
        port: int | None = None,
        proxy: Json = None,
        sidecar: bool = True,
        watched: bool = False,
        **more: Json,
    ) -> None:
        """Registers a service with an application that responds with its ID, and runs its sidecar.

        A watched service is healthy only while its sidecar listens. Others are always healthy.
        """
        ident = ident or name
        body: Json = {"ID": ident, "Name": name, "Address": "127.0.0.1", "Port": port or application(ident), **more}
        if sidecar:
            settings = {"Upstreams": list(upstreams), **(proxy or {})}
            at = free_port()
            checks = [{"Name": "listens", "TCP": f"127.0.0.1:{at}", "Interval": "1s"} if watched else ANY_TTL]
            asked = {"Port": at, "Address": "127.0.0.1", "Checks": checks, "Proxy": settings}
            body["Connect"] = {"SidecarService": asked}
        self.put("/v1/agent/service/register", body)
        if sidecar:
            self.proxy(ident, "-sidecar-for", ident)

    def gateway(self, kind: str, name: str, *args: str) -> int:
        """Starts a self-registering gateway, and returns its port."""
        port = free_port()
        self.proxy(name, "-gateway", kind, "-register", "-service", name, "-address", f"127.0.0.1:{port}", *args)
        return port

    def proxy(self, name: str, *args: str) -> None:
        """Starts `connect envoy`, and waits until the proxy is ready."""
        programs = self.programs
        chosen = is_built_in(programs.proxies, len(self.admins)) and name not in programs.always_envoy
        kind = ["-built-in"] if self.built_in.setdefault(name, chosen) else ["-envoy-binary", str(programs.envoy)]
        self.admins[name] = admin = free_port()
        self.arguments[name] = args
        command = [str(programs.praetor), "connect", "envoy", "-admin-bind", f"127.0.0.1:{admin}"]
        command += [*kind, *args, "--", "--concurrency", "1", "--log-level", "warning"]
        # Drain replaced listeners and their connections quickly.
        command += ["--drain-time-s", "1"]
        self.run(name, command, {"CONSUL_HTTP_ADDR": f"127.0.0.1:{self.http}"})
        self.until(f"{name} is ready", lambda: ask(admin, "/ready").status, lambda status: status == 200)

    def restart(self, name: str) -> None:
        """Stops a proxy with SIGTERM, and starts it again."""
        self.running[name].terminate()
        self.running[name].wait(PATIENCE)
        self.proxy(name, *self.arguments[name])

    # Observations and assertions

    def logs(self) -> str:
        """The tail of each program's log."""
        files = sorted(self.dir.glob("*.log"))
        return "\n".join(f"== {file.stem}\n{file.read_text(errors='replace')[-4000:]}" for file in files)

    def until[Seen](self, what: str, look: Callable[[], Seen], holds: Callable[[Seen], bool]) -> Seen:
        """Polls until a condition holds, or fails with the last observation."""
        end = time.monotonic() + PATIENCE
        while True:
            seen = look()
            if holds(seen):
                return seen
            if time.monotonic() > end:
                raise AssertionError(f"{what}: there is {str(seen)[-6000:]}\n{self.logs()}")
            time.sleep(0.03)

    def reaches(self, port: int, who: str, path: str = "/", *, has: str = "", **how: Any) -> Answer:
        """Waits for a response from an application, and returns it. The response echoes the request."""
        return self.until(
            f"{path} is to reach {who} {has}",
            lambda: ask(port, path, **how),
            lambda answer: answer.status == 200 and answer.text.startswith(f"i am {who}\n") and has in answer.text,
        )

    def ends(self, port: int, status: int, path: str = "/", **how: Any) -> Answer:
        """Waits until a request gets this status; 0 means a closed connection."""
        what = f"{path} is to end with {status}"
        return self.until(what, lambda: ask(port, path, **how), lambda answer: answer.status == status)

    def says(self, port: int, path: str, has: str) -> None:
        """Waits until a response contains a text."""
        self.until(f"{path} says {has}", lambda: ask(port, path).text, lambda text: has in text)

    def stats(self, proxy: str, begin: str) -> dict[str, int]:
        """A proxy's counters with the given name prefix."""
        text = ask(self.admins[proxy], f"/stats?filter=^{begin}&usedonly").text
        pairs = (line.rsplit(": ", 1) for line in text.splitlines() if ": " in line)
        return {name: int(value) for name, value in pairs if value.isdigit()}

    def uses_nothing_deprecated(self) -> None:
        """Fails if a running Envoy was given a field that it deprecates."""
        for proxy in self.admins.keys() & self.running.keys():
            if self.built_in[proxy]:
                continue
            used = self.stats(proxy, "runtime.deprecated_feature_use")
            assert not any(used.values()), f"{proxy}: {used}\n{self.logs()}"

    def counts(self, proxy: str, begin: str, end: str) -> int:
        """Waits until a counter is nonzero."""
        found = self.until(
            f"{proxy} counts {begin}…{end}",
            lambda: self.stats(proxy, begin),
            lambda stats: any(name.endswith(end) and value for name, value in stats.items()),
        )
        return sum(value for name, value in found.items() if name.endswith(end))

    def dump(self, proxy: str) -> str:
        """The configuration that a proxy received from the agent. A built-in proxy's dump has sorted keys and no spaces."""
        sections = json.loads(ask(self.admins[proxy], "/config_dump?include_eds").text or "{}").get("configs", [])
        if self.built_in[proxy]:
            return json.dumps(sections, separators=(",", ":"), sort_keys=True)
        # Omit the bootstrap, which lists every extension that Envoy has.
        return json.dumps([part for part in sections if not part["@type"].endswith("BootstrapConfigDump")], indent=1)

    def shows(self, proxy: str, *texts: str, plan: Sequence[str] = ()) -> None:
        """Waits until a proxy's configuration contains the expected strings: `texts` for Envoy, `plan` for a built-in proxy."""
        wanted = plan if self.built_in[proxy] else texts
        assert wanted, f"nothing is expected of {proxy}"
        # A trailing number must not match a prefix of a longer number.
        patterns = [re.escape(text) + (r"(?!\d)" if text[-1].isdigit() else "") for text in wanted]
        self.until(f"{proxy} has {wanted}", lambda: self.dump(proxy), lambda dump: all(re.search(text, dump) for text in patterns))

    def is_drained(self, proxy: str) -> bool:
        """Whether Envoy has no warming or draining listener. Always true for the built-in proxy, which updates in place."""
        now = {} if self.built_in[proxy] else self.stats(proxy, "listener_manager.total_")
        return not any(count for name, count in now.items() if name.endswith(("_warming", "_draining")))
