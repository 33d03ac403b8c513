"""Generates changes of a running release from a seed. It does no I/O; walk_transitions.py runs them."""

import dataclasses
import itertools
import random
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Literal

from harness import Json

# Only the states in which a release stays. The stages between them come from the chart's refusals.
CHOICES: Mapping[str, tuple[str, ...]] = {
    "acls": ("off", "on"),
    "tls": ("off", "unverified", "on"),
    "gossip": ("off", "on"),
    "namespaces": ("off", "single", "mirrored"),
    "servers": ("1", "3", "5"),
    "transparent": ("off", "on"),
    "cni": ("off", "on"),
    "proxy": ("built-in", "envoy"),
}
SECURITY = ("acls", "tls", "gossip")

# A chain starts with a new install, and each of its transitions starts where the previous one ended.
CHAIN = 5
COUNT = 30

CHANGES_MAX = 4
CANDIDATES = 40

type Values = Mapping[str, str]
type Event = Literal["", "volume", "restore"]
type Goal = tuple[str, ...]

EVENTS: tuple[Event, ...] = ("volume", "restore")


@dataclass(frozen=True)
class Transition:
    """A change from one set of values to another."""

    source: Values
    target: Values
    # Whether `helm rollback` makes the change, which then undoes the previous transition.
    rollback: bool = False
    # A server loses its volume after the first step, or a backup from before the first step is restored after the last.
    event: Event = ""
    # Chooses the server that loses its volume, and the workload that is restarted.
    choice: int = 0

    @property
    def changed(self) -> list[str]:
        """The names of the values that differ."""
        return [name for name in CHOICES if self.source[name] != self.target[name]]

    @property
    def lone_server(self) -> bool:
        """Whether there is only one server at either end, whose restart interrupts writes."""
        return "1" in (self.source["servers"], self.target["servers"])

    @property
    def may_strand(self) -> bool:
        """Whether running sidecars may be unable to follow, because their settings no longer fit the servers."""
        return self.event == "restore" or bool({"acls", "tls", "namespaces"} & set(self.changed))

    @property
    def lossless(self) -> bool:
        """Whether no mesh request may fail: sidecars keep following, or the release is secured through the stages."""
        if self.event == "restore" or "namespaces" in self.changed:
            return False
        moved = [name for name in ("acls", "tls") if name in self.changed]
        # A lone server may take TLS without a stage.
        return all(self.target[name] == "on" for name in moved) and not (self.lone_server and "tls" in moved)

    def __str__(self) -> str:
        moves = ", ".join(f"{name} {self.source[name]} to {self.target[name]}" for name in self.changed)
        kept = " ".join(f"{name}={value}" for name, value in self.target.items() if name not in self.changed)
        event = {"": "", "volume": ", a lost volume", "restore": ", a restore"}[self.event]
        return f"{'rollback' if self.rollback else 'upgrade'} of {moves}{event} ({kept})"


def chart_values(values: Values, image: str) -> Json:
    """The chart's values for `values`."""
    return {
        "global": {
            "name": "consul",
            "image": image,
            "acls": {"manageSystemACLs": values["acls"] == "on"},
            "tls": {"enabled": values["tls"] != "off", "verify": values["tls"] != "unverified"},
            "gossipEncryption": {"autoGenerate": values["gossip"] == "on"},
            "enableConsulNamespaces": values["namespaces"] != "off",
            "meshProxy": values["proxy"],
        },
        "server": {"replicas": int(values["servers"]), "affinity": None},
        "connectInject": {
            "replicas": 1,
            "consulNamespaces": {
                "mirroringK8S": values["namespaces"] != "single",
                "consulDestinationNamespace": "mesh" if values["namespaces"] == "single" else "default",
            },
            "transparentProxy": {"defaultEnabled": values["transparent"] == "on"},
            "cni": {"enabled": values["cni"] == "on"},
        },
    }


def reached(transition: Transition) -> set[Goal]:
    """The goals that a transition covers."""
    source, target = transition.source, transition.target
    goals: set[Goal] = {("pair", a, target[a], b, target[b]) for a, b in itertools.combinations(CHOICES, 2)}
    for name in transition.changed:
        goals.add(("move", name, source[name], target[name]))
        goals.update((way, name) for way in (transition.event, "rollback" if transition.rollback else "") if way)
        if name in SECURITY and not transition.lone_server:
            goals.add(("with a quorum", name, source[name], target[name]))
            if transition.lossless and source[name] == "off":
                goals.add(("secured", name))
    return goals


def goals() -> set[Goal]:
    """What the transitions of every seed cover together."""
    pairs = itertools.combinations(CHOICES, 2)
    moves = [(name, *ends) for name in CHOICES for ends in itertools.permutations(CHOICES[name], 2)]
    return {
        *(("pair", a, x, b, y) for a, b in pairs for x in CHOICES[a] for y in CHOICES[b]),
        *(("move", *move) for move in moves),
        *(("with a quorum", *move) for move in moves if move[0] in SECURITY),
        *(("secured", name) for name in SECURITY),
        *itertools.product(("rollback", *EVENTS), CHOICES),
    }


def cost(transition: Transition) -> int:
    """Roughly how many times a server restarts."""
    stages = {"gossip": 3, "tls": 2, "acls": 2, "servers": 1}
    rollouts = max(stages.get(name, 0) for name in transition.changed)
    return rollouts * int(transition.target["servers"]) + bool(transition.event)


def candidates(rng: random.Random, previous: Transition | None) -> Iterator[Transition]:
    """Transitions that can follow `previous`, or start a chain."""
    for _ in range(CANDIDATES):
        source = previous.target if previous else {name: rng.choice(CHOICES[name]) for name in CHOICES} | {"servers": "3"}
        if previous and not previous.rollback and rng.random() < 0.1:
            transition = Transition(source, previous.source, rollback=True)
        else:
            names = rng.sample(list(CHOICES), rng.randint(1, CHANGES_MAX))
            changes = {name: rng.choice([value for value in CHOICES[name] if value != source[name]]) for name in names}
            transition = Transition(source, {**source, **changes})
        event = rng.choice(EVENTS) if rng.random() < 0.3 else ""
        # The only server's volume is the only copy of the data.
        if event == "volume" and transition.lone_server:
            event = ""
        yield dataclasses.replace(transition, event=event, choice=rng.randrange(30))


def generate(seed: int) -> list[Transition]:
    """`COUNT` transitions that cover all `goals`. Each is the candidate that adds the most for its cost."""
    rng = random.Random(seed)
    while True:
        missing, chosen = goals(), list[Transition]()
        for number in range(COUNT):
            scores = [(one, reached(one) & missing) for one in candidates(rng, chosen[-1] if number % CHAIN else None)]
            # A transition covers 28 pairs at once, so the other goals are the scarce ones.
            best, new = max(scores, key=lambda score: sum(1 if goal[0] == "pair" else 4 for goal in score[1]) - cost(score[0]) / 4)
            chosen.append(best)
            missing -= new
        if not missing:
            return chosen


def chains(seed: int, numbers: range) -> list[dict[int, Transition]]:
    """The transitions with these numbers, by chain. A rollback at the start brings along the upgrade that it undoes."""
    transitions = generate(seed)
    first = numbers.start - transitions[numbers.start].rollback
    groups = itertools.groupby(range(first, numbers.stop), lambda number: number // CHAIN)
    return [{number: transitions[number] for number in group} for _, group in groups]
