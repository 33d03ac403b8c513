"""configs/kubernetes/restart: a rolling restart loses no request, and replacing the servers loses no acknowledged write."""

import base64
import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import threading
from collections.abc import Iterator
from dataclasses import dataclass

from harness import EXAMPLES, Api, Cluster, Failure, Release, expect, step, until

FILES = EXAMPLES / "restart"
APPS = (FILES / "api.yaml", FILES / "client.yaml", EXAMPLES / "mesh/web.yaml")

# Sends up to 50 requests per second. Each adds a line to /tmp/load: the body, or the error.
LOAD = """
rm -f /tmp/stop /tmp/stopped; : >/tmp/load
(for _ in $(seq 30000); do
  [ ! -e /tmp/stop ] || exec touch /tmp/stopped
  result=$(wget -qO- "$url" 2>&1) || result="$(date +%T) $url: $result"
  echo "$result" >>/tmp/load
  sleep 0.02
done) >/dev/null 2>&1 &
"""


@dataclass(frozen=True)
class Caller:
    """A Deployment that calls `api-v1`."""

    cluster: Cluster
    name: str
    url: str

    def run(self, script: str) -> str:
        """Runs a script in the caller's container, with its URL in `$url`."""
        return self.cluster.exec("default", f"deployment/{self.name}", self.name, f"url={self.url}; {script}")

    def start(self) -> None:
        """Starts the load once the caller reaches every pod."""
        script = "for _ in $(seq 20); do wget -qO- $url || exit; done"
        until(f"every pod answers {self.name}", lambda: set(self.run(script).splitlines()) == greetings(self.cluster))
        self.run(LOAD)
        until(f"{self.name} sends requests", lambda: self.run("head -n 1 /tmp/load"))

    def stop(self) -> None:
        """Stops the load after every current pod has received a request. Fails if any request failed."""
        until(f"every pod answers {self.name}", lambda: greetings(self.cluster) <= set(self.run("tail -n 50 /tmp/load").splitlines()))
        self.run("touch /tmp/stop")
        until(f"the last request of {self.name} ends", lambda: self.run("ls /tmp/stopped"))
        lines = self.run("cat /tmp/load").splitlines()
        failed = collections.Counter(line for line in lines if not line.startswith("hello from "))
        expect(not failed, f"{failed.total()} of {len(lines)} requests failed: {failed}")
        print(f"   {len(lines)} requests to {self.url}, none failed")


def greetings(cluster: Cluster) -> set[str]:
    """The response bodies to expect from the current pods of `api-v1`."""
    return {f"hello from {pod['metadata']['name']}" for pod in cluster.items("default", "pods", "app=api-v1")}


@contextlib.contextmanager
def load(cluster: Cluster) -> Iterator[None]:
    """Calls `api-v1` throughout the block, through an explicit upstream and through the transparent proxy."""
    callers = (Caller(cluster, "web", "http://localhost:9091"), Caller(cluster, "client", "http://api-v1:9091"))
    for caller in callers:
        caller.start()
    yield
    for caller in callers:
        caller.stop()


def write_until(stop: threading.Event, servers: list[Api], acknowledged: list[int]) -> None:
    """Writes numbered keys through the servers in turn, at up to 50 per second."""
    for number in itertools.count():
        if stop.wait(0.02):
            return
        # A write that fails was not acknowledged, so it may or may not be stored.
        with contextlib.suppress(Failure, OSError, http.client.HTTPException):
            if servers[number % len(servers)].put(f"/v1/kv/walk/{number}", number):
                acknowledged.append(number)


def three_voters(api: Api, addresses: set[str]) -> bool:
    """Whether exactly these servers are healthy voters."""
    servers = api.get("/v1/operator/autopilot/health")["Servers"]
    expect(len(servers) == 3, f"servers: {servers}")
    return {s["Address"].partition(":")[0] for s in servers if s["Healthy"] and s["Voter"]} == addresses


def replace_server(release: Release, servers: list[Api], number: int, acknowledged: list[int]) -> None:
    """Deletes a server's pod, and waits until its replacement is a voter and writes resume."""
    pod, old = f"pod/consul-server-{number}", servers[number].host
    release.cluster.kubectl("delete", "-n", release.namespace, pod)
    release.cluster.wait(release.namespace, pod, "create")
    release.cluster.wait(release.namespace, pod)
    servers[number] = release.server(number)
    expect(servers[number].host != old, "the new pod has the old address")
    until("three servers vote", lambda: three_voters(servers[number], {server.host for server in servers}))
    count = len(acknowledged)
    until("writes succeed", lambda: len(acknowledged) > count + 30)


def replace_servers(release: Release) -> None:
    """Replaces each server under a stream of writes, then reads the writes back from each."""
    servers = [release.server(number) for number in range(3)]
    until("three servers vote", lambda: three_voters(servers[0], {server.host for server in servers}))
    acknowledged: list[int] = []
    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write_until, stop, servers, acknowledged)
        try:
            until("writes succeed", lambda: len(acknowledged) > 30)
            for number in range(3):
                replace_server(release, servers, number, acknowledged)
        finally:
            stop.set()
        writer.result()
    release.reconnect()

    def holds_all(server: Api) -> bool:
        stored = {row["Key"]: base64.b64decode(row["Value"]).decode() for row in server.get("/v1/kv/walk/?recurse&stale")}
        lost = [number for number in acknowledged if stored.get(f"walk/{number}") != str(number)]
        expect(not lost, f"{server.host} lacks the writes {lost}")
        return True

    until("every server holds every acknowledged write", lambda: all(map(holds_all, servers)))
    print(f"   {len(acknowledged)} acknowledged writes, none lost")


def restart_api(cluster: Cluster) -> None:
    """Replaces the pods of `api-v1` and waits until the old ones are gone."""
    old = greetings(cluster)
    cluster.kubectl("rollout", "restart", "-n", "default", "deployment/api-v1")
    cluster.rollout("default", "deployment/api-v1")
    until("the old pods are gone", lambda: not old & greetings(cluster))


def run(release: Release) -> None:
    """Restarts the application, then the servers, then the application again, all under load."""
    cluster = release.cluster
    with step("helm install with three servers"):
        release.install(FILES / "values.yaml")
        cluster.apply("default", *APPS)
        cluster.rollout("default", "deployment/api-v1", "deployment/web", "deployment/client")

    with step("a rolling restart loses no request"), load(cluster):
        restart_api(cluster)

    with step("replacing the servers loses no write and no request"), load(cluster):
        replace_servers(release)

    with step("sidecars follow a rolling restart through the new servers"), load(cluster):
        restart_api(cluster)

    cluster.kubectl("delete", "-n", "default", *(f"--filename={file}" for file in APPS))
    release.uninstall()
