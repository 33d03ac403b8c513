"""The registry of test cases. Each case is a function that receives its datacenters and raises on failure."""

from __future__ import annotations

import concurrent.futures
import contextlib
import ctypes
import shutil
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import TypeVar

from datacenter import SYSTEM_PATH, Datacenter, Programs

Body = Callable[..., None]
"""The test function of a case."""

DNS_PORT = 8600
"""The DNS port of an isolated case's first server."""
CLONE_NEWNET = 0x40000000


@dataclass
class Case:
    """One mesh test case."""

    body: Body
    datacenters: int
    more: str
    isolated: bool
    proxies: str | None
    envoy: tuple[str, ...]

    def run(self, programs: Programs, *, client: bool) -> None:
        """Runs the case in fresh datacenters, whose proxies are configured by clients or servers."""
        programs = replace(programs, proxies=self.proxies or programs.proxies, always_envoy=self.envoy)
        if not self.isolated:
            return self._run(programs, client, -1)
        # Use a dedicated thread: entering a network namespace affects only that thread and whatever it starts.
        with concurrent.futures.ThreadPoolExecutor(1) as thread:
            return thread.submit(self._run_isolated, programs, client).result()

    def _run_isolated(self, programs: Programs, client: bool) -> None:
        ip = shutil.which("ip", path=SYSTEM_PATH)
        if not ip or not shutil.which("nft", path=SYSTEM_PATH) or ctypes.CDLL(None).unshare(CLONE_NEWNET) != 0:
            print(f"{self.body.__name__} is left out: it needs root, iproute2 and nftables")
            return
        subprocess.run([ip, "link", "set", "lo", "up"], check=True)
        self._run(programs, client, DNS_PORT)

    def _run(self, programs: Programs, client: bool, dns: int) -> None:
        with contextlib.ExitStack() as stack:
            first = Datacenter(programs, "dc1", client=client, more='primary_datacenter = "dc1"\n' + self.more, dns=dns)
            started = [stack.enter_context(first)]
            for number in range(2, self.datacenters + 1):
                joins = f'primary_datacenter = "dc1"\nretry_join_wan = ["127.0.0.1:{first.wan}"]\n'
                started.append(stack.enter_context(Datacenter(programs, f"dc{number}", client=client, more=joins + self.more)))
            self.body(*started)
            for dc in started:
                dc.uses_nothing_deprecated()


Written = TypeVar("Written", bound=Body)
CASES: dict[str, Case] = {}


def case(
    datacenters: int = 1, more: str = "", *, isolated: bool = False, proxies: str | None = None, envoy: tuple[str, ...] = ()
) -> Callable[[Written], Written]:
    """Registers a case. `more` is extra agent configuration. An `isolated` case gets its own network namespace.

    `proxies` overrides the run's choice of proxies, and those named in `envoy` are always Envoy.
    """

    def enter(body: Written) -> Written:
        assert body.__name__ not in CASES
        CASES[body.__name__] = Case(body, datacenters, more, isolated, proxies, envoy)
        return body

    return enter
