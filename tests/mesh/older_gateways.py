"""API gateways that an old release configures, under a new server: `older_gateways.py NEW ENVOY OLD`.

The gateway is on an old client agent, and then in an old secondary datacenter. Its listener `one` has a route for `/`, beside which
`/admin` is restricted in ways that the old release lacks. Its listener `two` has only a plain route.
"""

import argparse
import contextlib
import itertools
import subprocess
import sys
import traceback
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from access_policy import bearer, provider, token
from api_gateway import listener, parents
from datacenter import Datacenter, Json, Programs, ask, free_port
from gateway_policy import rule

if TYPE_CHECKING:
    from collections.abc import Iterator

ADMIN = "/admin/users"
STAFF = {"x-staff": "1"}
ONLY_STAFF = [{"Action": "allow", "HTTP": {"Header": [{"Name": "x-staff", "Present": True}]}}]
ADMIN_FOR_STAFF = [*ONLY_STAFF, {"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}, {"Action": "allow"}]
REQUESTS = 20
"""The number of requests for `/admin` to send after a change has been applied."""
REFUSED = {0, 403, 404}
"""The statuses that an old gateway may return for `/admin`, besides the correct one."""


@dataclass
class Change:
    """A configuration change that restricts `/admin`: a route rule, settings for the listener `one`, or both."""

    name: str
    rule: Json = None
    listener: Json = field(default_factory=dict)
    namespace: str = "default"
    status: int = 403
    """The correct status for `/admin`."""
    format: int = 4
    """The storage format that the change needs."""
    admits: dict[str, str] | None = None
    """Headers with which `/admin` should reach the backend."""


CHANGES = [
    Change("Access", rule("/admin", "s1", Access=ONLY_STAFF), admits=STAFF),
    Change("JWT", rule("/admin", "s1", JWT=token("idp")), format=3, admits=bearer("idp")),
    Change("fixed response", rule("/admin", DirectResponse={"Status": 403}), format=3),
    Change("redirect", rule("/admin", Redirect={"Path": "/login", "Status": 308}), status=308, format=3),
    Change(
        "Access from another namespace",
        {**rule("/admin", Access=ONLY_STAFF), "Services": [{"Name": "s1", "Namespace": "default"}]},
        namespace="shop",
        admits=STAFF,
    ),
    Change("listener Access", listener={"Access": ADMIN_FOR_STAFF}, admits=STAFF),
    # Without `Priority`, this rule would lose to the unrestricted route's longer path prefix.
    Change("RoutePriorities", {**rule("/admin", DirectResponse={"Status": 403}), "Priority": 1}, {"RoutePriorities": True}),
]


class Site:
    """A gateway and its backend on the old release (`old`), configured through a server of the new release (`primary`)."""

    def __init__(self, primary: Datacenter, old: Datacenter, agent: str) -> None:
        self.primary, self.old, self.agent = primary, old, agent
        self.one, self.two = free_port(), free_port()
        self.marks = itertools.count()
        primary.entry("proxy-defaults", "global", Config={"protocol": "http"})
        primary.put("/v1/namespace", {"Name": "shop"})
        provider(primary, "idp")
        self.write_gateway({})
        primary.entry("http-route", "open", Parents=parents("one"), Rules=[rule("/", "s1")])
        old.service("s1")
        # A check's status update survives an agent restart, whereas its initial status does not.
        old.put("/v1/agent/check/pass/service:s1-sidecar-proxy")
        old.gateway("api", "api")
        self.wait_open()

    def write_gateway(self, settings: Json) -> None:
        """Writes the gateway, with more settings for the listener `one`."""
        self.primary.entry("api-gateway", "api", Listeners=[listener("one", self.one) | settings, listener("two", self.two)])

    def wait_plain(self) -> None:
        """Changes the route of the listener `two` and waits for the effect, which shows that the gateway still gets updates."""
        mark = str(next(self.marks))
        self.primary.entry("http-route", "plain", Parents=parents("two"), Rules=[rule("/", "s1", Headers=[{"Set": {"x-mark": mark}}])])
        self.old.reaches(self.two, "s1", has=f"x-mark: {mark}\n")

    def wait_open(self) -> None:
        """Waits until both listeners serve everything."""
        self.wait_plain()
        self.old.reaches(self.one, "s1", ADMIN)

    @contextlib.contextmanager
    def applied(self, change: Change) -> Iterator[None]:
        """Applies a change, and afterwards checks that removing it reopens the listener."""
        if change.listener:
            self.write_gateway(change.listener)
        prioritized = "RoutePriorities" in change.listener
        if prioritized:
            self.primary.entry("http-route", "longer", Parents=parents("one"), Rules=[rule(ADMIN, "s1")])
        if change.rule:
            parent = parents("one")[0] | ({} if change.namespace == "default" else {"Namespace": "default"})
            self.primary.entry("http-route", "admin", Namespace=change.namespace, Parents=[parent], Rules=[change.rule])
        yield
        for path in [f"admin?ns={change.namespace}"] * bool(change.rule) + ["longer"] * prioritized:
            answer = self.primary.call("DELETE", f"/v1/config/http-route/{path}")
            assert answer.status == 200, answer
        if change.listener:
            self.write_gateway({})
        self.wait_open()

    def check_closed(self, statuses: set[int], *, plain: bool) -> int:
        """Waits until `/admin` consistently gets one of the statuses. The listener `two` must serve if `plain`, and be closed otherwise."""
        self.old.until(f"{ADMIN} gets one of {statuses}", lambda: ask(self.one, ADMIN), lambda answer: answer.status in statuses)
        if plain:
            self.wait_plain()
        else:
            self.old.ends(self.two, 0)
        answers = [ask(self.one, ADMIN) for _ in range(REQUESTS)]
        wrong = [answer for answer in answers if answer.status not in statuses]
        assert not wrong, f"{ADMIN} is open again: {wrong[0]}\n{self.old.logs()}"
        return answers[-1].status

    def check_proper(self, change: Change) -> None:
        """Checks that the change restricts `/admin` and nothing else."""
        self.check_closed({change.status}, plain=True)
        self.old.reaches(self.one, "s1")
        if change.admits:
            self.old.reaches(self.one, "s1", ADMIN, headers=change.admits)

    def upgrade(self) -> None:
        """Restarts the old agent with the new binary. Envoy keeps running."""
        self.old.stop(self.agent)
        self.old.programs = self.primary.programs
        self.old.agent(self.agent, "-two" if self.agent == "client" else "-one")


@contextlib.contextmanager
def old_client(new: Programs, old: Programs) -> Iterator[Site]:
    """Sets up a gateway on a client agent that runs the old release."""
    with Datacenter(new) as primary, contextlib.ExitStack() as stack:
        # Only this datacenter's client agent is started.
        node = Datacenter(old)
        stack.push(node)
        node.start_client(primary.lan)
        yield Site(primary, node, "client")


@contextlib.contextmanager
def old_secondary(new: Programs, old: Programs) -> Iterator[Site]:
    """Sets up a gateway in a secondary datacenter that runs the old release."""
    federated = 'primary_datacenter = "dc1"\n'
    with (
        Datacenter(new, more=federated) as primary,
        Datacenter(old, "dc2", more=f'{federated}retry_join_wan = ["127.0.0.1:{primary.wan}"]') as secondary,
    ):
        yield Site(primary, secondary, "server")


def format_of(binary: Path) -> int:
    """The storage format of an old release that has API gateways. Peering support indicates format 3."""
    usage = subprocess.run([binary, "peering", "list", "-help"], capture_output=True, text=True, check=True, env={}).stdout
    return 2 if "known but not built yet" in usage else 3


def check(site: Site, old_format: int) -> None:
    """Tries each change with the old release, upgrades while one is applied, and tries each again."""
    for change in CHANGES:
        with site.applied(change):
            if change.format <= old_format:
                site.check_proper(change)
                print(f"  {change.name}: served properly", flush=True)
            else:
                # An unsupported listener setting closes the whole gateway.
                status = site.check_closed(REFUSED | {change.status}, plain=not change.listener)
                print(f"  {change.name}: {ADMIN} gets {status}, / gets {ask(site.one).status}", flush=True)
    with site.applied(CHANGES[0]):
        site.check_closed(REFUSED, plain=True)
        site.upgrade()
        site.check_proper(CHANGES[0])
    for change in CHANGES[1:]:
        with site.applied(change):
            site.check_proper(change)
    print("  upgraded: all served properly", flush=True)


def main() -> int:
    """Tests a gateway on an old-release client agent, and one in an old-release secondary datacenter."""
    parser = argparse.ArgumentParser()
    for name in ("new", "envoy", "old"):
        parser.add_argument(name, type=Path)
    args = parser.parse_args()
    new, old = (Programs(binary.resolve(), args.envoy.resolve()) for binary in (args.new, args.old))
    failed = False
    for placement in (old_client, old_secondary):
        print(placement.__name__, flush=True)
        try:
            with placement(new, old) as site:
                check(site, format_of(old.praetor))
        except AssertionError:
            traceback.print_exc()
            failed = True
    print("FAILED" if failed else "ok")
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
