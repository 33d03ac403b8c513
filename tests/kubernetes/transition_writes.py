"""Writes keys to the servers throughout a chain of transitions, and judges the quorum and the data by them."""

import base64
import concurrent.futures
import contextlib
import http.client
import itertools
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator

from harness import Api, Failure, Json, Release, expect, until

# Seconds without an acknowledged write that no election explains, even on a busy machine.
PAUSE_MAX = 30

# The CA comes and goes with the values, and other tests check the certificates.
ANY_CERTIFICATE = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
ANY_CERTIFICATE.check_hostname = False
ANY_CERTIFICATE.verify_mode = ssl.CERT_NONE

ERRORS = (Failure, OSError, http.client.HTTPException)


def listens(host: str, port: int) -> bool:
    """Whether a port is open. The kernel answers, so a server that is only slow counts as running."""
    try:
        socket.create_connection((host, port), timeout=0.3).close()
    except OSError:
        return False
    return True


class Writes:
    """A client of the server pods. It bypasses their Service, whose ports change and which hides unready servers."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.addresses: dict[str, str] = {}
        self.token = ""
        # Held during each write, so that none overlaps a backup or a restore.
        self.lock = threading.Lock()
        self.acknowledged: list[int] = []
        self.last_write = time.monotonic()
        self.longest_pause = 0.0
        self.minorities: list[str] = []

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Follows the server pods and writes to them throughout the block."""
        columns = 'jsonpath={.metadata.name} {.status.podIP}{"\\n"}'
        command = ["kubectl", "get", "pods", "--watch", "-n", self.release.namespace, "-l", "component=server", "-o", columns]
        stop = threading.Event()
        current: list[subprocess.Popen[str]] = []

        def watch() -> None:
            # The API server ends every watch after a while.
            while not stop.is_set():
                with subprocess.Popen(command, env=self.release.cluster.env, stdout=subprocess.PIPE, text=True) as process:
                    current[:] = [process]
                    if stop.is_set():
                        process.kill()
                    for line in process.stdout or ():
                        name, _, address = line.strip().partition(" ")
                        others = {other: known for other, known in self.addresses.items() if other != name and known != address}
                        self.addresses = others | ({name: address} if address else {})

        with concurrent.futures.ThreadPoolExecutor(2) as pool:
            tasks = (pool.submit(watch), pool.submit(self.write, stop))
            try:
                yield
            finally:
                stop.set()
                for process in current:
                    process.kill()
            for task in tasks:
                task.result()

    def servers(self, timeout: float = 30) -> dict[str, Api]:
        """The servers that are running, by name."""
        found = {}
        for name, host in sorted(self.addresses.items()):
            if port := next((port for port in (8501, 8500) if listens(host, port)), None):
                found[name] = Api(host, port, self.token, ANY_CERTIFICATE if port == 8501 else None, timeout)
        return found

    def write(self, stop: threading.Event) -> None:
        """Writes through the servers in turn. After a failure, which says nothing about the write, looks for a majority."""
        servers: list[Api] = []
        for number in itertools.count():
            if stop.wait(0.2):
                return
            with self.lock, contextlib.suppress(*ERRORS):
                if servers and servers[number % len(servers)].put(f"/v1/kv/walk/{number}", number):
                    self.acknowledged.append(number)
                    self.longest_pause = max(self.longest_pause, time.monotonic() - self.last_write)
                    self.last_write = time.monotonic()
                    if number % 25:
                        continue
            self.token = self.token or self.release.cluster.secret(self.release.namespace, "consul-bootstrap-acl-token", "token")
            running = self.servers(timeout=2)
            self.count_voters(running)
            servers = list(running.values())

    def count_voters(self, running: dict[str, Api]) -> None:
        """Records a loss of the quorum if every running server knows of voters of whom no majority runs."""
        views = []
        for api in running.values():
            try:
                views.append([one["Node"] for one in api.get("/v1/operator/raft/configuration?stale")["Servers"] if one["Voter"]])
            except ERRORS:
                return
        if all(voters and 2 * len(running.keys() & voters) <= len(voters) for voters in views) and self.acknowledged:
            self.minorities.append(f"at {time.strftime('%T')}, {list(running)} ran, of the voters {views}")

    def resume(self) -> None:
        """Waits for another acknowledged write."""
        count = len(self.acknowledged)
        until("a write is acknowledged", lambda: len(self.acknowledged) > count)

    def check_quorum(self, lone_server: bool) -> float:
        """Fails if the quorum was lost since the previous call, and returns the longest pause. A lone server only has to return."""
        self.resume()
        with self.lock:
            pause, minorities = self.longest_pause, self.minorities
            self.longest_pause, self.minorities = 0.0, []
        expect(lone_server or not minorities, f"the quorum was lost: {minorities[:3]}")
        expect(lone_server or pause <= PAUSE_MAX, f"the quorum was lost: no write was acknowledged for {pause:.0f} s")
        return pause

    def voters(self, count: int) -> bool:
        """Fails unless the first `count` server pods are the only Raft peers, and all vote."""
        servers: list[Json] = self.first().get("/v1/operator/raft/configuration")["Servers"]
        found = sorted((one["Node"], one["Address"].partition(":")[0], one["Voter"]) for one in servers)
        wanted = [(name, self.addresses.get(name), True) for name in (f"consul-server-{number}" for number in range(count))]
        expect(found == wanted, f"the Raft peers are {found}, not {wanted}")
        return True

    def first(self) -> Api:
        """The first server that is running."""
        servers = self.servers()
        expect(servers, "no server runs")
        return next(iter(servers.values()))

    def check_data(self, count: int) -> None:
        """Waits until each of `count` servers has every acknowledged write."""
        acknowledged = list(self.acknowledged)

        def complete() -> bool:
            servers = self.servers()
            expect(len(servers) == count, f"{list(servers)} run")
            for name, api in servers.items():
                stored = {row["Key"]: base64.b64decode(row["Value"]).decode() for row in api.get("/v1/kv/walk/?recurse&stale") or []}
                lost = [number for number in acknowledged if stored.get(f"walk/{number}") != str(number)]
                expect(not lost, f"{name} lacks {len(lost)} writes, from {lost[:1]}")
            return True

        until("every server has every acknowledged write", complete)

    def snapshot(self, action: str) -> None:
        """Runs `praetor snapshot save` or `restore`."""
        api, cluster = self.first(), self.release.cluster
        variables = [f"CONSUL_HTTP_ADDR={'https' if api.tls else 'http'}://{api.host}:{api.port}", "CONSUL_HTTP_SSL_VERIFY=false"]
        cluster.run("env", *variables, f"CONSUL_HTTP_TOKEN={api.token}", cluster.programs.praetor, "snapshot", action, cluster.scratch / "backup.snap")

    def back_up(self) -> int:
        """Saves a backup, and returns how many of the acknowledged writes it has."""
        with self.lock:
            self.snapshot("save")
            self.last_write = time.monotonic()
            return len(self.acknowledged)

    def restore(self, kept: int) -> None:
        """Restores the backup, which discards the writes after the first `kept`."""
        self.resume()
        with self.lock:
            self.snapshot("restore")
            expect(self.first().get(f"/v1/kv/walk/{self.acknowledged[-1]}") is None, "a write outlasts the restore")
            del self.acknowledged[kept:]
            self.last_write = time.monotonic()
