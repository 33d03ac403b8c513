"""Runs cases of the mesh in parallel: `run.py [--clients|--servers] [--proxies CHOICE] PRAETOR ENVOY [NAME…]`.

A name is a part of a case's name. By default, a client agent configures every second case and a server the others.
With `mixed`, Envoy and the built-in proxy alternate in start order, beginning with Envoy. `rotate` takes one of the other
choices for each case, by its index and `PRAETOR_SIM_FIRST_SEED`.
"""

from __future__ import annotations

import argparse
import concurrent.futures
import os
import sys
import time
import traceback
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
import observing
import random_entries  # noqa: F401
import resilience  # noqa: F401
import route_policy  # noqa: F401
import sidecars  # noqa: F401
import survival  # noqa: F401
import telemetry  # noqa: F401
import unusual_peers  # noqa: F401
from cases import CASES, Case
from datacenter import PROXIES, Programs, rotation


def tried(name: str, case: Case, programs: Programs, client: bool) -> bool:
    """Runs one case and reports its result."""
    began = time.monotonic()
    label = f"{name} by a {'client' if client else 'server'}, {case.proxies or programs.proxies}"
    try:
        case.run(programs, client=client)
    except Exception:  # noqa: BLE001 (whatever it is, the others go on)
        print(f"FAILED {label}\n{traceback.format_exc()}", flush=True)
        return False
    print(f"ok {label} ({time.monotonic() - began:.1f} s)", flush=True)
    return True


def main() -> int:
    """Runs the selected cases."""
    parser = argparse.ArgumentParser()
    who = parser.add_mutually_exclusive_group()
    who.add_argument("--clients", action="store_true")
    who.add_argument("--servers", action="store_true")
    parser.add_argument("--proxies", choices=[*PROXIES, "rotate"], default="rotate")
    parser.add_argument("praetor", type=Path)
    parser.add_argument("envoy", type=Path)
    parser.add_argument("names", nargs="*")
    args = parser.parse_args()
    seed = int(os.environ.get("PRAETOR_SIM_FIRST_SEED") or 0)

    def programs(number: int) -> Programs:
        proxies = rotation(number, seed) if args.proxies == "rotate" else args.proxies
        return Programs(args.praetor.resolve(), args.envoy.resolve(), proxies)

    chosen = [
        (name, case, programs(number), args.clients or (not args.servers and number % 2 == 1))
        for number, (name, case) in enumerate(CASES.items())
        if not args.names or any(part in name for part in args.names)
    ]
    # Use more threads than cores, since the cases mostly wait.
    with concurrent.futures.ThreadPoolExecutor(2 * (os.cpu_count() or 1)) as pool:
        went = list(pool.map(lambda one: tried(*one), chosen))
    if observing.grpc is None:
        print("cases with gRPC are left out: there is no package grpcio")
    print(f"{went.count(True)} passed, {went.count(False)} failed")
    return 0 if went and all(went) else 1


if __name__ == "__main__":
    sys.exit(main())
