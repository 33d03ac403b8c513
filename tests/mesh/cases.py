"""The registry of test cases. Each case is a function that receives its datacenters and raises on failure."""

import contextlib
import os
from collections.abc import Callable
from dataclasses import dataclass, replace

from datacenter import Datacenter, Programs

type Body = Callable[..., None]
"""The test function of a case."""

DNS_PORT = 8600
"""The DNS port of an isolated case's first server."""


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
        is_isolated = os.environ.get("PRAETOR_TEST_NETWORK") == os.readlink("/proc/self/ns/net")
        assert is_isolated or not self.isolated, "this case needs a network namespace of its own: run it with tests/run"
        dns = DNS_PORT if self.isolated else -1
        with contextlib.ExitStack() as stack:
            first = Datacenter(programs, "dc1", client=client, more='primary_datacenter = "dc1"\n' + self.more, dns=dns)
            started = [stack.enter_context(first)]
            for number in range(2, self.datacenters + 1):
                joins = f'primary_datacenter = "dc1"\nretry_join_wan = ["127.0.0.1:{first.wan}"]\n'
                started.append(stack.enter_context(Datacenter(programs, f"dc{number}", client=client, more=joins + self.more)))
            self.body(*started)
            for dc in started:
                dc.uses_nothing_deprecated()


CASES: dict[str, Case] = {}


def case[Written: Body](
    datacenters: int = 1, more: str = "", *, isolated: bool = False, proxies: str | None = None, envoy: tuple[str, ...] = ()
) -> Callable[[Written], Written]:
    """Registers a case, which `tests/system/clients/mesh/cases.rs` must list.

    `more` is extra agent configuration. An `isolated` case uses fixed ports or changes its network.
    `proxies` overrides the run's choice of proxies, and those named in `envoy` are always Envoy.
    """

    def enter(body: Written) -> Written:
        assert body.__name__ not in CASES
        CASES[body.__name__] = Case(body, datacenters, more, isolated, proxies, envoy)
        return body

    return enter
