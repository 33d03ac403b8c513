"""The steps of an episode, and the helpers that generators share.

Names come from small pools, so that requests collide. A step can refer to state that differs between the two products:

- `$S0` is the ID of the first session that the episode created. `CREATES` has the other letters.
- `$I(path)` is the current `ModifyIndex` of what a GET of that path returns.
"""

import json
from random import Random
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode

if TYPE_CHECKING:
    from collections.abc import Sequence

type Json = Any

# The placeholder letter for the IDs that a step creates, by the step's label.
CREATES = {
    "session create": "S",
    "query create": "Q",
    "policy": "P",
    "role": "R",
    "binding rule": "B",
    "intention create": "X",
}
SERVER, CLIENT = "srv", "cli"
AGENTS = [SERVER, CLIENT]
NODES = ["n1", "n2", "n3"]
SERVICES = ["web", "api", "db"]
CHECKS = ["c1", "c2", "c3"]
KEYS = ["a", "a/", "a/b", "a/b/c", "ab", "b", "b/é"]
STATES = ["passing", "warning", "critical"]
TAGS = ["x", "y", "X"]


def fixed_id(n: int) -> str:
    """A fixed UUID that comparisons can distinguish from a generated one."""
    return f"{n:08x}-0000-4000-8000-000000000000"


MANAGEMENT_TOKEN = fixed_id(0x99999999)
NODE_IDS = [fixed_id(n) for n in (1, 2, 3)]


class Step(NamedTuple):
    """One request. `label` names its kind in findings, and an empty `token` is the management token."""

    label: str
    method: str
    path: str
    body: str | None = None
    token: str = ""

    @property
    def is_read(self) -> bool:
        return self.method in ("GET", "DNS")

    def __str__(self) -> str:
        return " ".join(filter(None, [self.method, self.path, self.body, self.token and f"[token {self.token[:8]}]"]))


def write(label: str, method: str, path: str, body: Json = None) -> Step:
    """A request below `/v1/`. A body that is not a string is sent as JSON."""
    return Step(label, method, "/v1/" + path, body if body is None or isinstance(body, str) else json.dumps(body))


def read(path: str, label: str = "") -> Step:
    """A GET below `/v1/`, by default labelled with the first two segments of its path."""
    return Step("GET " + (label or "/".join(path.split("?", maxsplit=1)[0].split("/")[:2])), "GET", "/v1/" + path)


def with_query(path: str, options: dict[str, str]) -> str:
    return f"{path}?{urlencode(options)}" if options else path


class Dice(Random):
    """The random generator for one test episode."""

    def chance(self, probability: float) -> bool:
        return self.random() < probability

    def one[T](self, *options: T) -> T:
        return self.choice(options)

    def weighted[T](self, *options: tuple[int, T]) -> T:
        return self.choices([option for _, option in options], [weight for weight, _ in options])[0]

    def few[T](self, pool: Sequence[T], most: int = 2) -> list[T]:
        """Returns a non-empty random subset, in random order."""
        return self.sample(pool, self.randint(1, min(most, len(pool))))

    def some(self, probability: float, /, **fields: Json) -> dict[str, Json]:
        """Includes each field with the given probability."""
        return {name: value for name, value in fields.items() if self.chance(probability)}

    def options(self, path: str, /, **options: str) -> str:
        """Adds a random subset of `options` to `path` as query parameters. Underscores in names become hyphens."""
        return with_query(path, {name.replace("_", "-"): value for name, value in self.some(0.3, **options).items()})

    def index(self, path: str) -> str:
        """An index for check-and-set, usually the current one."""
        return self.weighted((3, f"$I({path})"), (1, "0"), (1, "1"))

    def created(self, letter: str) -> str:
        return f"${letter}{self.randrange(2)}"
