"""Calls between datacenters, from a pod or from the host: once, under load, and without an intention."""

import abc
import collections
import concurrent.futures
import contextlib
import http.client
import threading
import time
from collections.abc import Iterator

from harness import Cluster, expect, request, until

# Seconds between consecutive requests while generating load.
PAUSE = 0.05

# A shell command that sends one request and prints the body or the error on one line. It times out after 10 s.
CALL = 'result=$(timeout 10 wget -qO- http://localhost:9001 2>&1) || result="status $? at $(date +%T): $result"; echo $result'

LOAD = f"""
rm -f /tmp/stop /tmp/stopped; : >/tmp/load
(until [ -e /tmp/stop ]; do {CALL} >>/tmp/load; sleep {PAUSE}; done; touch /tmp/stopped) >/dev/null 2>&1 &
"""


class Call(abc.ABC):
    """Requests from one service to another. The destination responds with "hello from" and its own name."""

    def __init__(self, source: str, destination: str) -> None:
        self.source = source
        self.destination = destination
        self.greeting = f"hello from {destination}"

    def __str__(self) -> str:
        return f"{self.source} to {self.destination}"

    @abc.abstractmethod
    def send(self) -> str:
        """Sends one request, and returns the body or the error."""

    @abc.abstractmethod
    def repeat(self, results: list[str]) -> contextlib.AbstractContextManager[None]:
        """Sends requests throughout the block. Afterwards, `results` has the result of each."""

    def succeeds(self) -> bool:
        """Sends one request, and fails unless the destination answers it."""
        result = self.send()
        expect(result == self.greeting, f"{self}: {result}")
        return True


class PodCall(Call):
    """Calls from the Deployment `source`, whose upstream is at localhost:9001."""

    def __init__(self, cluster: Cluster, source: str, destination: str) -> None:
        super().__init__(source, destination)
        self.cluster = cluster

    def run(self, script: str) -> str:
        """Runs a script in the source's container."""
        return self.cluster.exec("default", f"deployment/{self.source}", self.source, script).strip()

    def send(self) -> str:
        return self.run(CALL)

    @contextlib.contextmanager
    def repeat(self, results: list[str]) -> Iterator[None]:
        self.run(LOAD)
        until(f"{self.source} sends requests", lambda: self.run("head -n 1 /tmp/load"))
        yield
        self.run("touch /tmp/stop")
        until(f"the last request of {self.source} ends", lambda: self.run("ls /tmp/stopped"))
        results += self.run("cat /tmp/load").splitlines()


class HostCall(Call):
    """Calls from a service outside Kubernetes, whose upstream is on a loopback port."""

    def __init__(self, port: int, source: str, destination: str) -> None:
        super().__init__(source, destination)
        self.port = port

    def send(self) -> str:
        try:
            return request("127.0.0.1", self.port).text.strip()
        except (OSError, http.client.HTTPException) as error:
            return f"{time.strftime('%T')} {error!r}"

    @contextlib.contextmanager
    def repeat(self, results: list[str]) -> Iterator[None]:
        stop = threading.Event()

        def send_until_stopped() -> None:
            while not stop.wait(PAUSE):
                results.append(self.send())

        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            sender = pool.submit(send_until_stopped)
            try:
                until(f"{self.source} sends requests", lambda: results)
                yield
            finally:
                stop.set()
            sender.result()


def reach(*calls: Call) -> None:
    """Waits until each call succeeds."""
    for call in calls:
        until(f"{call.source} reaches {call.destination}", call.succeeds)


@contextlib.contextmanager
def load(*calls: Call) -> Iterator[None]:
    """Repeats the calls throughout the block, and fails if any request does."""
    results: dict[Call, list[str]] = {call: [] for call in calls}
    with contextlib.ExitStack() as stack:
        for call in calls:
            stack.enter_context(call.repeat(results[call]))
        yield
    failed = {call: collections.Counter(line for line in results[call] if line != call.greeting) for call in calls}
    report = [f"   {call}: {len(results[call])} requests, {dict(failed[call]) or 'none'} failed" for call in calls]
    expect(not any(failed.values()), "\n".join(["requests failed:", *report]))
    print(*report, sep="\n")


def needs_intention(cluster: Cluster, call: Call, other: Call) -> None:
    """Without the ServiceIntentions of its destination in `cluster`, `call` is denied while `other` still succeeds."""
    resource = cluster.get("default", "serviceintentions", call.destination)
    cluster.kubectl("delete", "-n", "default", "serviceintentions", call.destination)
    until(f"{call.source} is denied", lambda: call.send() != call.greeting)
    # Rule out an outage, which would also stop the opposite direction through the same gateways.
    for _ in range(3):
        other.succeeds()
        expect(call.send() != call.greeting, f"{call} is allowed without an intention")
    cluster.apply("default", {key: resource[key] for key in ("apiVersion", "kind", "spec")} | {"metadata": {"name": call.destination}})
    reach(call)
