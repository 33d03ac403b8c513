"""Differences between Consul and Praetor, and the rules in `known.txt` that accept the deliberate ones."""

import json
import re
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from answers import NOT_STORED, Answer, differences
from departures import CONDITIONS, LEFT_OUT

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from steps import Json, Step

KNOWN = Path(__file__).with_name("known.txt")
COMPATIBILITY = Path(__file__).parents[2] / "docs/reference/compatibility.md"


class Finding(NamedTuple):
    """A difference. Findings of one kind share a `heading`. `steps` reproduce it, and the last step shows it."""

    heading: str
    praetor: str
    consul: str
    steps: list[Step]

    @property
    def kind(self) -> str:
        """The key that groups findings: the heading, plus the first words of any error."""
        error = re.sub(r'rpc error making call: |"[^"]*"|\'[^\']*\'|[\W\d]', "", self.praetor + self.consul) if ": status " in self.heading else ""
        return re.sub(r"^txn [^:]*", "txn", self.heading).replace(" with a token", "") + error[:30]

    def print(self, where: str, steps: list[Step]) -> None:
        print(f"\n== {self.heading}  ({where})", *steps, sep="\n   ")
        print(f"Praetor: {self.praetor[:1000]}\nConsul:  {self.consul[:1000]}", flush=True)


def label(step: Step) -> str:
    return step.label + (" with a token" if step.token else "")


def show(value: Json) -> str:
    return json.dumps(value, ensure_ascii=False)


def is_submitted_object(answer: Answer) -> bool:
    return isinstance(answer.body, dict) and NOT_STORED in answer.body


def blame(step: Step, praetor: Answer, consul: Answer) -> Step:
    """Labels a transaction with only the first operation whose error differs, so that rules for other operations do not match."""
    if not (step.label.startswith("txn ") and isinstance(praetor.body, dict) and isinstance(consul.body, dict)):
        return step
    # An ACL denial aborts the transaction before any other error can occur, so denials sort first.
    ours, theirs = ({(not error["Denied"], error["OpIndex"]) for error in answer.body.get("Errors") or []} for answer in (praetor, consul))
    operations = step.label.removeprefix("txn ").split(", ")
    return step._replace(label="txn " + operations[min(ours ^ theirs)[1]]) if ours != theirs else step


def compare(steps: list[Step], praetor: Answer, consul: Answer) -> Iterator[Finding]:
    """The differences between the responses to the last step."""
    request = label(blame(steps[-1], praetor, consul))
    if praetor.status != consul.status:
        yield Finding(f"{request}: status {praetor.status}, Consul {consul.status}", praetor.text, consul.text, steps)
        return
    if consul.has_index and not praetor.has_index:
        yield Finding(f"{request}: no X-Consul-Index", "", "", steps)
    if praetor.filtered_by_acls != consul.filtered_by_acls:
        yield Finding(f"{request}: filtered by ACLs", show(praetor.filtered_by_acls), show(consul.filtered_by_acls), steps)
    if is_submitted_object(praetor):
        yield Finding(f"{request}: the submitted object", show(praetor.body), show(consul.body), steps)
        return
    for place, ours, theirs in differences(praetor.body, consul.body):
        yield Finding(f"{request}: {place}", show(ours), show(theirs), steps)


def states_diverge(step: Step, praetor: Answer, consul: Answer) -> bool:
    """Whether only one of Consul and Praetor applied a write."""

    def applied(answer: Answer) -> bool:
        return answer.status == HTTPStatus.OK and answer.body is not False

    return not step.is_read and applied(praetor) != applied(consul)


class Rule(NamedTuple):
    pattern: re.Pattern[str]
    condition: Callable[..., bool] | None

    def accepts(self, finding: Finding) -> bool:
        text = f"{finding.heading} Praetor: {finding.praetor} Consul:  {finding.consul}".replace("\n", " ")
        match = self.pattern.search(text)
        return match is not None and (not self.condition or self.condition(finding.steps, **match.groupdict()))


def never(_steps: list[Step]) -> bool:
    return False


def require_row(name: str | None, place: str) -> None:
    if f"\n| {name} |" not in COMPATIBILITY.read_text():
        message = f"{place}: {COMPATIBILITY.name} has no row {name!r}"
        raise ValueError(message)


def known_rules() -> Iterator[Rule]:
    """The rules of `known.txt`. Each rule must be preceded by the name of its row in the compatibility page."""
    for name in LEFT_OUT:
        require_row(name, "departures.py")
    row, condition = None, None
    for number, line in enumerate(KNOWN.read_text().splitlines(), 1):
        if not line or line.startswith("# Row: "):
            row, condition = line.removeprefix("# Row: "), None
        elif line.startswith("# Only after: "):
            condition = CONDITIONS[line.removeprefix("# Only after: ")]
        elif line == "# Only for a comparison that pairs rows by position":
            condition = never
        elif not line.startswith("#"):
            require_row(row, f"{KNOWN}:{number}")
            yield Rule(re.compile(line), condition)


class Report:
    """Counts the test episodes of one API area, and the kinds of differences that no `known.txt` rule accepts."""

    def __init__(self, area: str) -> None:
        self.area = area
        self.rules = list(known_rules())
        self.kinds: set[str] = set()
        self.episodes = 0
        self.differing: list[str] = []

    def add(self, name: str, episode: Iterable[Finding]) -> Iterator[Finding]:
        """Consumes an episode's findings, then yields the first unaccepted finding of each kind not seen before."""
        unknown = [finding for finding in episode if not any(rule.accepts(finding) for rule in self.rules)]
        self.episodes += 1
        self.differing += [name] if unknown else []
        for finding in unknown:
            if finding.kind not in self.kinds:
                yield finding
            self.kinds.add(finding.kind)

    def conclude(self) -> bool:
        """Prints how many episodes agree between Consul and Praetor, and which do not. Returns whether the API area passes."""
        others = f"; not {', '.join(self.differing)}" if self.differing else ""
        print(f"{self.area}: {self.episodes - len(self.differing)} of {self.episodes} episodes agree{others}", flush=True)
        return self.episodes > 0 and not self.differing
