"""Checks, without Consul, that a response which changes has a higher index and wakes its blocking query."""

from __future__ import annotations

import re
import select
from typing import TYPE_CHECKING

from datacenters import Connection

if TYPE_CHECKING:
    from collections.abc import Iterator

    from player import Player
    from steps import Step

WATCHERS = 4
# Longer than any scheduling delay, and shorter than the `wait` of the queries.
WAKE_TIMEOUT = 20
# Reads that do not block on an index. The error for a missing prepared query or token has none.
NOT_BLOCKING = re.compile(r"^/v1/(agent/|query/|connect/intentions/check|acl/token/)")


class Watcher:
    """Keeps a blocking query open for one read."""

    def __init__(self, player: Player, step: Step) -> None:
        self.player, self.step = player, step
        self.connection = Connection(player.agent.node, player.agent.address)
        self.path, self.index, self.body = "", 0, None

    def check(self) -> str | None:
        """Reads again after a write. Returns what is wrong."""
        response = self.player.send(self.step)
        path, answer = self.player.fill(self.step.path), self.player.read(self.step, response)
        problem = None
        if path == self.path and self.index and response.change_index:
            if response.change_index < self.index:
                problem = "its index fell"
            elif answer.body == self.body:
                return None
            elif response.change_index == self.index:
                problem = "changed without a higher index"
            elif not select.select([self.connection.http.sock], [], [], WAKE_TIMEOUT)[0]:
                problem = "changed without waking its blocking query"
        self.path, self.index, self.body = path, response.change_index, answer.body
        self.close()
        if self.index:
            self.connection.start("GET", f"{path}{'&' if '?' in path else '?'}index={self.index}&wait=5m")
        return problem

    def close(self) -> None:
        self.connection.http.close()


class Watchers:
    """Watches the first reads of an episode that use the management token, whose permissions do not change."""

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
