"""Sends requests at a fixed rate, however long the earlier ones take, and records their results."""

import concurrent.futures
import contextlib
import http.client
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass

from harness import Failure, until

INTERVAL = 0.2
# Slower requests count as failed. This is below the proxies' connect timeout, so that their retries do not hide a dead pod.
DEADLINE = 4.5
# The number of consecutive successful requests that counts as recovery.
STREAK = 15
# Enough threads even if every request runs until its timeout.
THREADS = 1000


@dataclass(frozen=True)
class Result:
    """The outcome of one request."""

    sent: float
    """When the request was sent, in seconds after the load started."""
    error: str


@contextlib.contextmanager
def steady_load(senders: Mapping[str, Callable[[], object]]) -> Iterator[dict[str, list[Result]]]:
    """Calls each sender during the `with` block, and afterwards until all succeed. A sender reports failure by raising."""
    results: dict[str, list[Result]] = {name: [] for name in senders}
    stop = threading.Event()
    start = time.monotonic()

    def send(name: str) -> None:
        sent = time.monotonic()
        try:
            senders[name]()
            error = "too slow" if time.monotonic() - sent > DEADLINE else ""
        except (Failure, OSError, http.client.HTTPException) as failure:
            error = repr(failure)
        results[name].append(Result(sent - start, error))

    def has_recovered(since: float) -> bool:
        for name, own in results.items():
            latest = [result for result in own if result.sent > since][-STREAK:]
            if len(latest) < STREAK or any(result.error for result in latest):
                raise Failure(f"{name}: {latest}")
        return True

    def schedule() -> None:
        with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
            requests = []
            while not stop.wait(INTERVAL):
                requests += [pool.submit(send, name) for name in senders]
        for one in requests:
            one.result()

    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        scheduler = thread.submit(schedule)
        try:
            yield results
            end = time.monotonic() - start
            until("all requests succeed", lambda: has_recovered(end))
        finally:
            stop.set()
        scheduler.result()
