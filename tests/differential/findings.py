"""Differences between the products, and the rules in `known.txt` that accept the deliberate ones."""

from __future__ import annotations

import json
import re
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from answers import Answer, differences

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from steps import Json, Step

KNOWN = Path(__file__).with_name("known.txt")
GAPS = Path(__file__).with_name("known_gaps.txt")
COMPATIBILITY = Path(__file__).parents[2] / "docs/reference/compatibility.md"


class Finding(NamedTuple):
    """`heading` is the same for findings of one kind. `steps` repeat it, and the last one shows it."""

    heading: str
    praetor: str
    consul: str
    steps: list[Step]

    @property
    def kind(self) -> str:
        return re.sub(r"^txn [^:]*", "txn", self.heading).replace(" with a token", "")

    def print(self, where: str, steps: list[Step]) -> None:
        print(f"\n== {self.heading}  ({where})", *steps, sep="\n   ")
        print(f"Praetor: {self.praetor[:1000]}\nConsul:  {self.consul[:1000]}", flush=True)


def label(step: Step) -> str:
    return step.label + (" with a token" if step.token else "")


def show(value: Json) -> str:
    return json.dumps(value, ensure_ascii=False)


def compare(steps: list[Step], praetor: Answer, consul: Answer) -> Iterator[Finding]:
    """The differences between the answers to the last step."""
    request = label(steps[-1])
    if praetor.status != consul.status:
        yield Finding(f"{request}: status {praetor.status}, Consul {consul.status}", praetor.text, consul.text, steps)
        return
    if praetor.filtered_by_acls != consul.filtered_by_acls:
        yield Finding(f"{request}: filtered by ACLs", show(praetor.filtered_by_acls), show(consul.filtered_by_acls), steps)
    for place, ours, theirs in differences(praetor.body, consul.body):
        yield Finding(f"{request}: {place}", show(ours), show(theirs), steps)


def states_diverge(step: Step, praetor: Answer, consul: Answer) -> bool:
    """Whether only one product applied a write."""

    def applied(answer: Answer) -> bool:
        return answer.status == HTTPStatus.OK and answer.body is not False

    return not step.is_read and applied(praetor) != applied(consul)


def known_rules() -> Iterator[re.Pattern[str]]:
    """The rules of `known.txt`. Each must follow the name of its row in the compatibility page."""
    rows, row = set(re.findall(r"^\| (.+?) \|", COMPATIBILITY.read_text(), re.MULTILINE)), None
    for number, line in enumerate(KNOWN.read_text().splitlines(), 1):
        if not line or line.startswith("# Row: "):
            row = line.removeprefix("# Row: ")
        elif not line.startswith("#"):
            if row not in rows:
                message = f"{KNOWN}:{number}: the rule has no row in {COMPATIBILITY.name}"
                raise ValueError(message)
            yield re.compile(line)


def gap_rules(area: str) -> list[re.Pattern[str]]:
    """The rules of the area's section of `known_gaps.txt`."""
    section = GAPS.read_text().partition(f"\n[{area}]\n")[2].partition("\n\n")[0]
    return [re.compile(line) for line in section.splitlines() if not line.startswith("#")]


class Report:
    """Counts the episodes of an area, and the kinds of findings that no rule accepts."""

    def __init__(self, area: str, *, is_replay: bool) -> None:
        self.area = area
        self.rules = list(known_rules())
        self.gaps = gap_rules(area) if is_replay else []
        self.kinds: set[str] = set()
        self.episodes = self.agreeing = 0

    def is_known(self, finding: Finding) -> bool:
        text = f"{finding.heading} Praetor: {finding.praetor} Consul:  {finding.consul}".replace("\n", " ")
        return any(rule.search(text) for rule in self.rules)

    def is_gap(self, kind: str) -> bool:
        return any(gap.search(kind) for gap in self.gaps)

    def add(self, episode: Iterable[Finding]) -> Iterator[Finding]:
        """Yields the first finding of each new kind, once the episode has ended."""
        unknown = [finding for finding in episode if not self.is_known(finding)]
        self.episodes += 1
        self.agreeing += not unknown
        for finding in unknown:
            if finding.kind not in self.kinds and not self.is_gap(finding.kind):
                yield finding
            self.kinds.add(finding.kind)

    def conclude(self) -> bool:
        """Prints the counts. Returns whether the area passes."""
        closed = [gap.pattern for gap in self.gaps if not any(map(gap.search, self.kinds))]
        for pattern in closed:
            print(f"\n== remove from {GAPS.name}, because nothing matches it: {pattern}")
        print(f"{self.area}: {self.agreeing} of {self.episodes} episodes agree", flush=True)
        return self.episodes > 0 and not closed and all(map(self.is_gap, self.kinds))
