"""Checks, without Consul, that every change to a response raises its index and wakes its blocking query."""

import re
import select
from http import HTTPStatus
from typing import TYPE_CHECKING

from datacenters import Connection
from steps import CLIENT

if TYPE_CHECKING:
    from collections.abc import Iterator

    from datacenters import Response
    from player import Player
    from steps import Step

WATCHERS = 4
# Seconds within which a blocking query must wake: longer than any scheduling delay, shorter than the query's `wait`.
WAKE_TIMEOUT = 20
# Endpoints that do not support index-based blocking queries.
NOT_BLOCKING = re.compile(r"^/v1/(agent/|query/[^/]+/(execute|explain)|connect/intentions/check)")


class Watcher:
    """Keeps a blocking query open for one read."""

    def __init__(self, player: Player, step: Step) -> None:
        self.player, self.step = player, step
        self.connection = Connection(player.agent.node, player.agent.address)
        self.path, self.index, self.body = "", 0, None
        self.may_wake_early = player.agent.node == CLIENT

    def check(self) -> str | None:
        """Reads again after a write, and returns any violation."""
        response = self.player.send(self.step)
        path, answer = self.player.fill(self.step.path), self.player.read(self.step, response)
        index, problem = response.change_index, None
        # As in Consul, some errors have the index 1, on which no query can block.
        if response.status != HTTPStatus.OK and index == 1:
            index = 0
        if path == self.path and self.index:
            if not index:
                problem = self.await_wake(response, None) if answer.body != self.body else None
            elif index < self.index:
                problem = "its index fell"
            elif answer.body != self.body:
                problem = "changed without a higher index" if index == self.index else self.await_wake(response, self.index)
            elif index == self.index:
                return None
        self.path, self.index, self.body = path, index, answer.body
        self.close()
        if self.index:
            self.block()
        return problem

    def block(self) -> None:
        self.connection.start("GET", f"{self.path}{'&' if '?' in self.path else '?'}index={self.index}&wait=5m")

    def await_wake(self, current: Response, above: int | None) -> str | None:
        if not select.select([self.connection.http.sock], [], [], WAKE_TIMEOUT)[0]:
            return "changed without waking its blocking query"
        woken, is_excused = self.connection.finish(), self.may_wake_early
        self.may_wake_early = False
        if is_excused and woken.change_index == self.index:
            # The restore before the episode ends one query at a client agent, which cannot know that its caller has the new rows.
            self.close()
            self.block()
            return self.await_wake(current, above)
        if woken.status != current.status or (above and woken.change_index <= above):
            return f"its blocking query returned {woken.status} without the change"
        return None

    def close(self) -> None:
        self.connection.http.close()


class Watchers:
    """Holds blocking queries for an episode's first reads with the management token, whose permissions never change."""

    def __init__(self, player: Player, steps: list[Step]) -> None:
        reads = [step for step in steps if step.method == "GET" and not step.token and not NOT_BLOCKING.match(step.path)]
        self.watchers = [Watcher(player, step) for step in list(dict.fromkeys(reads))[:WATCHERS]]

    def check(self) -> Iterator[tuple[Step, str]]:
        for watcher in self.watchers:
            if problem := watcher.check():
                yield watcher.step, problem

    def close(self) -> None:
        for watcher in self.watchers:
            watcher.close()
