"""Episodes: the steps generated from a seed for one area. Each starts from an empty state, and ends by reading the state back."""

from typing import TYPE_CHECKING, NamedTuple

import area_acl
import area_agent
import area_catalog
import area_dns
import area_entries
import area_filters
import regressions
from departures import comparable_steps
from steps import CLIENT, SERVER, Dice, Step

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

LENGTH = 60


class Area(NamedTuple):
    step: Callable[[Dice], Step]
    state: list[Step]


class Episode(NamedTuple):
    """One test case: a sequence of requests and the agent that receives them."""

    agent: str
    steps: list[Step]


AREAS = {
    "kv": Area(area_catalog.kv, area_catalog.STATE),
    "catalog": Area(area_catalog.catalog, area_catalog.STATE),
    "queries": Area(area_catalog.queries, area_catalog.STATE),
    "filters": Area(area_filters.filters, []),
    "dns": Area(area_dns.dns, []),
    "agent": Area(area_agent.agent, area_agent.STATE),
    "chains": Area(area_entries.chains, area_entries.STATE),
    "gateways": Area(area_entries.gateways, area_entries.STATE),
    "intentions": Area(area_entries.intentions, area_entries.STATE),
    "acl-objects": Area(area_acl.objects, area_acl.STATE),
}
# The area that runs the steps of any other area with restricted tokens.
RULES = "acl-rules"
# The area with fixed episodes, which ignores the seeds.
REGRESSIONS = "regressions"
NAMES = [*AREAS, RULES, REGRESSIONS]


def of_area(name: str, seeds: range) -> Iterator[tuple[int, Episode]]:
    if name == REGRESSIONS:
        return enumerate(Episode(CLIENT, steps) for steps in regressions.EPISODES)
    return ((seed, generate(name, seed)) for seed in seeds)


def generate(name: str, seed: int) -> Episode:
    r = Dice(f"{name} {seed}")
    area = AREAS[r.choice(list(AREAS)) if name == RULES else name]
    steps = [area.step(r) for _ in range(LENGTH)]
    if name == RULES:
        # The first steps use the management token, to create data to which access can be denied.
        first = LENGTH // 4
        # Only one token is used: see "Tokens with several policies" in the compatibility page.
        steps[first:] = [step._replace(token=r.weighted((4, area_acl.SECRETS[0]), (1, ""))) for step in steps[first:]]
    if name in (RULES, "acl-objects"):
        steps = area_acl.grants(r) + steps
    return Episode(CLIENT if seed % 2 else SERVER, comparable_steps(steps) + area.state)
