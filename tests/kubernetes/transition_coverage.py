#!/usr/bin/env python3
"""Tests what the generated transitions cover. Needs no cluster. With a seed as its argument, it lists that seed's transitions."""

import itertools
import sys

from harness import expect
from transitions import CHAIN, CHOICES, COUNT, chains, generate


def check(seed: int) -> None:
    """Checks the transitions of one seed, without the generator's own bookkeeping."""
    transitions = generate(seed)
    expect(transitions == generate(seed) != generate(seed + 1), "the seed does not determine the transitions")
    for a, b in itertools.combinations(CHOICES, 2):
        missing = set(itertools.product(CHOICES[a], CHOICES[b])) - {(one.target[a], one.target[b]) for one in transitions}
        expect(not missing, f"seed {seed}: no transition ends with {a} and {b} as in {missing}")
    for name, choices in CHOICES.items():
        missing = set(itertools.permutations(choices, 2)) - {(one.source[name], one.target[name]) for one in transitions}
        expect(not missing, f"seed {seed}: no transition changes {name} as in {missing}")
        changes = [one for one in transitions if name in one.changed]
        expect(any(one.rollback for one in changes), f"seed {seed}: no rollback changes {name}")
        expect({"volume", "restore"} <= {one.event for one in changes}, f"seed {seed}: an event never meets a change of {name}")
    for name in ("acls", "tls", "gossip"):
        secured = [one for one in transitions if (one.source[name], one.target[name]) == ("off", "on")]
        expect(any(one.lossless and not one.lone_server for one in secured), f"seed {seed}: {name} is never turned on without loss")
    for number, one in enumerate(transitions):
        where = f"seed {seed}, transition {number}"
        expect(one.changed, f"{where} changes nothing")
        expect(not (one.event == "volume" and one.lone_server), f"{where} deletes the only copy of the data")
        if number % CHAIN == 0:
            expect(one.source["servers"] == "3" and not one.rollback, f"{where} cannot start a chain")
        else:
            expect(one.source == transitions[number - 1].target, f"{where} breaks its chain")
            expect(not one.rollback or one.target == transitions[number - 1].source, f"{where} has no revision to return to")
    first = next(number for number, one in enumerate(transitions) if one.rollback)
    selected = [number for chain in chains(seed, range(first, COUNT)) for number in chain]
    expect(selected == list(range(first - 1, COUNT)), f"seed {seed}: a range from the rollback {first} selects {selected}")


if __name__ == "__main__":
    if sys.argv[1:]:
        print(*(f"{number:2} {one}" for number, one in enumerate(generate(int(sys.argv[1])))), sep="\n")
    else:
        for each in range(5):
            check(each)
