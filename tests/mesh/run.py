"""Runs one case of the mesh: `run.py [--client] [--proxies CHOICE] PRAETOR ENVOY NAME`. Without a name, lists the cases.

A server configures the proxies, or with `--client` a client agent does. With `mixed`, Envoy and the built-in proxy alternate in start
order, beginning with Envoy.
"""

import argparse
from pathlib import Path

import access_policy  # noqa: F401
import api_gateway  # noqa: F401
import authorizers  # noqa: F401
import chains  # noqa: F401
import connections  # noqa: F401
import destination_policy  # noqa: F401
import differential  # noqa: F401
import disruptions  # noqa: F401
import fail_closed  # noqa: F401
import gateway_edge  # noqa: F401
import gateway_policy  # noqa: F401
import gateways  # noqa: F401
import hazards  # noqa: F401
import imported_gateways  # noqa: F401
import inbound_policy  # noqa: F401
import metric_tags  # noqa: F401
import newer_consul  # noqa: F401
import observing  # noqa: F401
import random_entries  # noqa: F401
import resilience  # noqa: F401
import route_policy  # noqa: F401
import sidecars  # noqa: F401
import survival  # noqa: F401
import telemetry  # noqa: F401
import unusual_peers  # noqa: F401
from cases import CASES
from datacenter import PROXIES, Programs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--client", action="store_true")
    parser.add_argument("--proxies", choices=PROXIES, default="mixed")
    parser.add_argument("praetor", type=Path)
    parser.add_argument("envoy", type=Path)
    parser.add_argument("name", nargs="?", choices=CASES, metavar="name")
    args = parser.parse_args()
    if args.name:
        CASES[args.name].run(Programs(args.praetor.resolve(), args.envoy.resolve(), args.proxies), client=args.client)
        return
    for name, case in CASES.items():
        print(f"{'isolated::' if case.isolated else ''}{name} {'fixed' if case.proxies else 'any'}")


if __name__ == "__main__":
    main()
