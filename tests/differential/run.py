"""Sends generated requests to Praetor and compares its responses with Consul's. See README.md."""

import contextlib
import sys
import tempfile
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING

import command
import episodes
from answers import Answer
from datacenters import Datacenter, running, wait_for
from episodes import Episode
from findings import Finding, Report, compare, label, states_diverge
from player import Player
from steps import Step
from watchers import Watchers

if TYPE_CHECKING:
    from argparse import Namespace
    from collections.abc import Iterable, Iterator

# A seed, its episode, and Consul's responses.
type Case = tuple[int, Episode, Iterable[Answer]]


def answers_of(consul: Datacenter, episode: Episode) -> Iterator[Answer]:
    """Stops early if the server has panicked, because each further request would block on the client agent."""
    player = Player(consul, episode.agent)
    return (player.play(step) for step in takewhile(lambda _: not consul.has_panicked(), episode.steps))


def findings_of(praetor: Datacenter, episode: Episode, expected: Iterable[Answer]) -> Iterator[Finding]:
    """Plays an episode against Praetor and compares with Consul's responses, up to the first write that only one applies."""
    player = Player(praetor, episode.agent)
    with contextlib.closing(Watchers(player, episode.steps)) as watchers:
        for n, (step, theirs) in enumerate(zip(episode.steps, expected, strict=True), 1):
            ours = player.play(step)
            yield from compare(episode.steps[:n], ours, theirs)
            if states_diverge(step, ours, theirs):
                return
            if n == 1 or not step.is_read:
                for watched, problem in watchers.check():
                    yield Finding(f"{label(watched)}: {problem}", "", "", [*episode.steps[:n], watched])


def shrink(praetor: Datacenter, consul: Datacenter, agent: str, finding: Finding) -> Finding:
    """Shrinks an episode by dropping ever smaller ranges of steps, as long as the last step gives the same finding."""

    def attempt(steps: list[Step]) -> Finding | None:
        episode = Episode(agent, [*steps, finding.steps[-1]])
        return next((found for found in findings_of(praetor, episode, answers_of(consul, episode)) if found.heading == finding.heading), None)

    steps = [step for step in finding.steps[:-1] if not step.is_read]
    shortest, size = finding, len(steps)
    while size > 1:
        size = (size + 1) // 2
        for start in reversed(range(0, len(steps), size)):
            fewer = steps[:start] + steps[start + size :]
            if found := attempt(fewer):
                steps, shortest = fewer, found
    return shortest


def live(consul: Datacenter, area: str, seeds: range) -> Iterator[Case]:
    for seed, episode in episodes.of_area(area, seeds):
        try:
            answers = list(answers_of(consul, episode))
        except ConnectionError:
            wait_for("Consul's server ends after it dropped a connection", consul.has_panicked)
        if consul.has_panicked():
            print(f"{area}, seed {seed}: skipped, because Consul panics", flush=True)
            consul.start()
        else:
            yield seed, episode, answers


def recorded(directory: Path, area: str) -> Iterator[Case]:
    for seed, (agent, steps), answers in command.replay(directory, area):
        yield seed, Episode(agent, [Step(*step) for step in steps]), [Answer(*answer) for answer in answers]


def run(praetor: Datacenter, consul: Datacenter | None, area: str, flags: Namespace) -> bool:
    """Prints each kind of undocumented difference once. Returns true if there are no such differences."""
    report = Report(area)
    for seed, episode, expected in live(consul, area, flags.seeds) if consul else recorded(flags.recordings, area):
        for finding in report.add(f"seed {seed}", findings_of(praetor, episode, expected)):
            where = f"{area}, seed {seed}, through {episode.agent}"
            if consul and flags.shrink:
                shortest = shrink(praetor, consul, episode.agent, finding)
                shortest.print(where, shortest.steps)
            else:
                finding.print(where, finding.steps[-1:])
    return report.conclude()


def main() -> bool:
    parser = command.parser(__doc__, range(20), with_consul=True)
    parser.add_argument("--areas", nargs="+", choices=episodes.NAMES, default=episodes.NAMES, metavar="AREA", help=", ".join(episodes.NAMES))
    parser.add_argument("--shrink", action="store_true", help="print the fewest steps that repeat each finding; needs Consul")
    flags = command.parse(parser)
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        consul = stack.enter_context(running(flags.consul, directory / "consul", "127.0.2")) if flags.consul else None
        if consul and flags.record:
            for area in flags.areas:
                command.record(flags.recordings, area, live(consul, area, flags.seeds))
            return True
        praetor = stack.enter_context(running(flags.praetor, directory / "praetor", "127.0.1"))
        results = [run(praetor, consul, area, flags) for area in flags.areas]
    return all(results)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
