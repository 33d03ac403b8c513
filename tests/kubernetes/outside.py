"""Servers, proxies and applications that run on the host, outside Kubernetes."""

import contextlib
import http.server
import subprocess
import tempfile
import threading
from collections.abc import Iterator
from pathlib import Path

from harness import Api, Cluster, execute, until


class Outside:
    """A simulated VM at the lab's host address. Its processes share a working directory and stop when `stack` closes."""

    def __init__(self, cluster: Cluster, stack: contextlib.ExitStack) -> None:
        self.cluster = cluster
        self.stack = stack
        self.address = cluster.host
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=cluster.scratch)))
        self.env = cluster.env | {"CONSUL_HTTP_ADDR": f"{self.address}:8500", "CONSUL_GRPC_ADDR": f"{self.address}:8502"}
        self.api = Api(self.address, 8500)
        self.admin_ports = iter(range(19420, 19440))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}

    def use_token(self, token: str) -> None:
        """Makes later commands and requests use an ACL token."""
        self.env["CONSUL_HTTP_TOKEN"] = token
        self.api = Api(self.address, 8500, token)

    def praetor(self, *args: str | Path) -> str:
        """Runs a command to completion."""
        return execute([self.cluster.programs.praetor, *args], self.env, directory=self.directory).stdout.strip()

    def start(self, name: str, *args: str | Path) -> None:
        """Starts a long-running command."""
        with (self.directory / f"{name}.log").open("w") as log:
            command = [self.cluster.programs.praetor, *args]
            process = subprocess.Popen(
                command, cwd=self.directory, env=self.env, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        self.stack.enter_context(process)
        self.stack.callback(process.kill)
        self.processes[name] = process

    def kill(self, name: str) -> None:
        """Kills a command that `start` started, and waits for it to exit."""
        self.processes[name].kill()
        self.processes[name].wait()

    def agent(self, config: Path, *args: str | Path) -> None:
        """Starts a server and waits until it is the leader."""
        self.start("agent", "agent", "-config-file", config, "-bind", self.address, "-client", self.address, *args)
        until("the outside server leads", lambda: self.api.get("/v1/status/leader"))

    def envoy(self, name: str, *args: str) -> None:
        """Starts a sidecar or gateway. Uses the built-in proxy if the tests have no Envoy."""
        admin = f"{self.address}:{next(self.admin_ports)}"
        binary = self.cluster.programs.envoy
        proxy = f"-envoy-binary={binary}" if binary else "-built-in"
        self.start(name, "connect", "envoy", proxy, "-admin-bind", admin, *args, "--", "--concurrency", "1")

    def mesh_gateway(self, *args: str) -> None:
        """Starts and registers a mesh gateway."""
        address = f"{self.address}:8443"
        self.envoy("mesh-gateway", "-gateway=mesh", "-register", "-address", address, "-wan-address", address, *args)

    def application(self, port: int, text: str, address: str = "127.0.0.1") -> None:
        """Serves `text` over HTTP."""

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_GET(self) -> None:
                self.send_response(200)
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())

            def log_message(self, *_: object) -> None:
                pass

        server = self.stack.enter_context(http.server.ThreadingHTTPServer((address, port), Handler))
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        self.stack.callback(thread.join)
        self.stack.callback(server.shutdown)


@contextlib.contextmanager
def outside(cluster: Cluster) -> Iterator[Outside]:
    """An `Outside` whose log tails are printed after a failure."""
    with contextlib.ExitStack() as stack:
        machine = Outside(cluster, stack)
        try:
            yield machine
        except Exception:
            for log in sorted(machine.directory.glob("*.log")):
                print(f"--- outside: {log.name}", *log.read_text().splitlines()[-25:], sep="\n")
            raise
