"""The table of cases: each is a function that is given its datacenters, and fails by an exception."""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeVar

from datacenter import Datacenter, Programs

Body = Callable[..., None]
"""What a case does with its datacenters."""


@dataclass
class Case:
    """One case."""

    body: Body
    datacenters: int
    more: str

    def run(self, programs: Programs, *, client: bool) -> None:
        """Runs it in datacenters of its own, whose proxies are configured by clients or servers."""
        with contextlib.ExitStack() as stack:
            first = Datacenter(programs, "dc1", client=client, more='primary_datacenter = "dc1"\n' + self.more)
            started = [stack.enter_context(first)]
            for number in range(2, self.datacenters + 1):
                joins = f'primary_datacenter = "dc1"\nretry_join_wan = ["127.0.0.1:{first.wan}"]\n'
                started.append(stack.enter_context(Datacenter(programs, f"dc{number}", client=client, more=joins + self.more)))
            self.body(*started)
            for dc in started:
                dc.uses_nothing_deprecated()


Written = TypeVar("Written", bound=Body)
CASES: dict[str, Case] = {}


def case(datacenters: int = 1, more: str = "") -> Callable[[Written], Written]:
    """Enters a function in the table; `more` goes into the files of its agents."""

    def enter(body: Written) -> Written:
        assert body.__name__ not in CASES
        CASES[body.__name__] = Case(body, datacenters, more)
        return body

    return enter
