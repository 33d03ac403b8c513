#!/usr/bin/env python3
"""Runs the Kubernetes tests on a cluster that it starts and removes, or on the running lab that PRAETOR_TEST_LAB names."""

import argparse
import concurrent.futures
import contextlib
import functools
import importlib
import os
import shlex
import signal
import sys
import tempfile
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path

import gateway_suite
import transitions
import walk_backup
import walk_ca
import walk_clusters
import walk_cni
import walk_conformance
import walk_disk
import walk_external
import walk_federation
import walk_lifecycle
import walk_lost_server
import walk_mesh
import walk_mesh_conformance
import walk_nodes
import walk_operations
import walk_outdated
import walk_partition
import walk_peering
import walk_restart
import walk_secondary
import walk_stages
import walk_transitions
import walk_tutorial
import walk_upgrade
from harness import (
    CHART,
    LAB,
    SCENARIOS,
    TIMEOUT,
    Cluster,
    Failure,
    Programs,
    Release,
    Scenario,
    execute,
    expect,
    step,
)
from images import build_image, build_release_image
from labs import load_images, own_lab

# Modules with scenarios for an installed release.
MODULES = ("injection", "registration", "resources", "gateway_api", "catalog_sync", "commands", "workloads", "guides")

# The tests that `cargo test` runs, together with the quick scenarios.
QUICK = ("chart", "mesh", "tutorial")

WALKS: dict[str, Callable[[Release], None]] = {
    "ca": walk_ca.run,
    "clusters": walk_clusters.run,
    "cni": walk_cni.run,
    "backup": walk_backup.run,
    "disk": walk_disk.run,
    "external-servers": walk_external.run,
    "federation": walk_federation.run,
    "federation-acls": walk_federation.run_with_acls,
    "gitops": walk_lifecycle.gitops,
    "lifecycle": walk_lifecycle.helm,
    "operations": walk_operations.run,
    "outdated": walk_outdated.run,
    "partition": walk_partition.run,
    "partition-acls": walk_partition.run_with_acls,
    "peering": walk_peering.run,
    "restart": walk_restart.run,
    "secondary": walk_secondary.run,
    "stages": walk_stages.run,
}

# The end-to-end test (a "walk", in walk_*.py) that needs --old-chart and --old-binaries.
UPGRADE = "upgrade"

# The generated transitions, which need both proxies and so --envoy. They run only when named, except for one with --quick.
TRANSITIONS = "transitions"

# The multi-node test. It runs last, and only when named. With --old-chart it includes an upgrade and a rollback.
NODES = "nodes"

# It leaves its release on a lab with a dead worker, so it runs last too, and only when named.
LOST_SERVER = "lost-server"

# The conformance tests must run alone, because they build a Go test suite and leave their release installed.
MESH_CONFORMANCE = "mesh-conformance"
CONFORMANCE = {"conformance": walk_conformance, MESH_CONFORMANCE: walk_mesh_conformance}

# The tests that install CRDs of the Gateway API.
WITH_GATEWAY_API = {"ca", "gateway_api", "guides", "stages", NODES, *CONFORMANCE}

# The exit status when the host cannot run the lab.
UNSUPPORTED = 77

type Test = tuple[str, Callable[[], None]]


def build_images(args: argparse.Namespace, programs: Programs, scratch: Path) -> list[Path]:
    """Builds the current image and, if a test needs it, the earlier release's image."""
    archives = [build_image(programs, scratch) if args.binaries else build_release_image(programs, scratch)]
    if args.old_binaries:
        binaries = args.old_binaries.resolve()
        old = Programs(binaries / "praetor", binaries / "praetor-k8s", programs.envoy)
        archives.append(build_image(old, scratch / "old", "--tag", walk_upgrade.OLD_IMAGE))
    return archives


def passes(name: str, test: Callable[[], object]) -> bool:
    """Runs one test and reports its result."""
    try:
        with step(name):
            test()
    except Exception:  # noqa: BLE001 (the other tests go on)
        print(traceback.format_exc(), flush=True)
        return False
    return True


def run_together(tests: Sequence[Sequence[Test]]) -> list[str]:
    """Runs each sequence of tests in a thread of its own, and returns the names of the tests that failed."""

    def run_all(group: Sequence[Test]) -> list[str]:
        return [name for name, test in group if not passes(name, test)]

    with concurrent.futures.ThreadPoolExecutor(len(tests)) as pool:
        return [name for names in pool.map(run_all, tests) for name in names]


def run_scenarios(release: Release, scenarios: Sequence[Scenario], *beside: Test) -> None:
    """Runs the quick scenarios with one thread per module, concurrently with `beside`; then the slow ones one by one."""

    def tests(slow: bool, prefix: str = "") -> list[Test]:
        chosen = (one for one in scenarios if one.slow == slow and one.name.startswith(prefix))
        return [(one.name, functools.partial(one.run, release)) for one in chosen]

    failed = run_together([*(tests(False, f"{module}.") for module in MODULES), *([test] for test in beside)])
    failed += run_together([tests(True)])
    expect(not failed, f"failed: {', '.join(failed)}")


def mesh(release: Release, scenarios: Sequence[Scenario]) -> None:
    """Runs the first end-to-end test, whose Helm release the scenarios share."""
    walk_mesh.install(release)
    run_scenarios(release, scenarios, ("intentions, redirection and Jobs", lambda: walk_mesh.use(release)))
    walk_mesh.upgrade(release)
    walk_mesh.uninstall(release)


def on_cluster(cluster: Cluster, name: str, test: Callable[[Release], None]) -> bool:
    """Runs a test, and describes the cluster if it fails."""
    if passes(name, lambda: test(Release(cluster))):
        return True
    print(cluster.describe(), flush=True)
    return False


def numbers(text: str) -> range:
    """Parses `COUNT` or `FIRST:END` as a range of a seed's transitions."""
    first, _, end = text.rpartition(":")
    chosen = range(int(first or 0), int(end))
    if not 0 <= chosen.start < chosen.stop <= transitions.COUNT:
        raise argparse.ArgumentTypeError(f"{text} is not a part of 0:{transitions.COUNT}")
    return chosen


def arguments() -> argparse.Namespace:
    """Parses the command line."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binaries", type=Path, help="directory of praetor and praetor-k8s; default: a release build")
    parser.add_argument("--envoy", type=Path, help="the Envoy binary for the image and for proxies outside the cluster; default: the built-in proxy")
    parser.add_argument("--old-chart", type=Path, help=f"the chart of an earlier release, for the tests {UPGRADE} and {NODES}")
    parser.add_argument("--old-binaries", type=Path, help="directory of that release's praetor and praetor-k8s")
    parser.add_argument("--quick", action="store_true", help=f"only {', '.join(QUICK)}, without slow scenarios, and with --envoy one transition")
    parser.add_argument("--seed", type=int, default=1, help="the seed of the transitions")
    parser.add_argument("--transitions", type=numbers, default=range(transitions.COUNT), metavar="[FIRST:]END", help="which of them to run; default: all")
    parser.add_argument("--chart", type=Path, default=CHART, help="another chart for the transitions")
    parser.add_argument(
        "--installed", metavar="NAMESPACE[/RELEASE]", help="run scenarios against this release in PRAETOR_TEST_LAB"
    )
    parser.add_argument("--load", action="store_true", help="only build the image and load it into PRAETOR_TEST_LAB")
    parser.add_argument("--only", metavar="TEST,...", default="", help="the conformance tests to run, without a report")
    parser.add_argument("--suite-flags", metavar="FLAGS", default="", help="more flags for the conformance suite")
    parser.add_argument(
        "names",
        nargs="*",
        help=f"{', '.join((*QUICK, *WALKS, UPGRADE, TRANSITIONS, NODES, LOST_SERVER, *CONFORMANCE))}, or scenarios as MODULE[.FUNCTION]; default: all but transitions, nodes, lost-server and conformance",
    )
    args = parser.parse_args()
    if (args.installed or args.load) and "PRAETOR_TEST_LAB" not in os.environ:
        parser.error("--installed and --load need PRAETOR_TEST_LAB")
    if args.installed and not args.binaries:
        parser.error("--installed needs --binaries")
    if args.load:
        return args
    if (UPGRADE in args.names or args.old_chart or args.old_binaries) and not (args.old_chart and args.old_binaries):
        parser.error(f"the test {UPGRADE} needs --old-chart and --old-binaries")
    if CONFORMANCE.keys() & args.names or args.only or args.suite_flags:
        if len(args.names) != 1 or args.names[0] not in CONFORMANCE:
            parser.error(f"the tests {' and '.join(CONFORMANCE)} run by themselves, and only they take --only and --suite-flags")
        return args
    if TRANSITIONS in args.names and not args.envoy:
        parser.error(f"the test {TRANSITIONS} needs --envoy")
    if args.quick and args.envoy and not (args.names or args.installed):
        args.names = [*QUICK, *MODULES, TRANSITIONS]
    walks = [*WALKS, UPGRADE] if args.old_chart else list(WALKS)
    args.names = args.names or [*([] if args.installed else QUICK), *MODULES, *([] if args.quick or args.installed else walks)]
    for module in MODULES:
        if any(name.partition(".")[0] == module for name in args.names):
            importlib.import_module(module)
    known = {*MODULES, *(one.name for one in SCENARIOS), *([] if args.installed else [*QUICK, *walks, TRANSITIONS, NODES, LOST_SERVER])}
    if unknown := set(args.names) - known:
        parser.error(f"unknown tests: {', '.join(sorted(unknown))}")
    return args


def conformance(args: argparse.Namespace, cluster: Cluster) -> None:
    """Runs the Gateway API's conformance suite, and leaves the release installed."""
    release, walk = Release(cluster), CONFORMANCE[args.names[0]]
    if not args.installed:
        walk.install(release)
    walk.run(release, args.only.split(",") if args.only else [], shlex.split(args.suite_flags))


def run_tests(args: argparse.Namespace, cluster: Cluster) -> bool:
    """Runs the selected tests. Stops after a failed end-to-end test, because its Helm release is left installed."""
    if CONFORMANCE.keys() & args.names:
        return passes(args.names[0], lambda: conformance(args, cluster))
    selected = (one for one in SCENARIOS if {one.name, one.name.partition(".")[0]} & set(args.names))
    scenarios = [one for one in selected if not (one.slow and args.quick)]
    if args.installed:
        release = Release(cluster, *args.installed.split("/"))
        return passes("scenarios", lambda: run_scenarios(release, scenarios))
    passed = "chart" not in args.names or passes("chart", lambda: cluster.run(sys.executable, "-B", LAB.with_name("chart.py")))
    walks = [(name, walk) for name, walk in WALKS.items() if name in args.names]
    if UPGRADE in args.names:
        walks.append((UPGRADE, lambda release: walk_upgrade.run(release, args.old_chart.resolve())))
    if TRANSITIONS in args.names:
        for chain in [{0: walk_transitions.QUICK}] if args.quick else transitions.chains(args.seed, args.transitions):
            name = TRANSITIONS if args.quick else f"{TRANSITIONS} --seed {args.seed} --transitions {min(chain)}:{max(chain) + 1}"
            walks.append((name, functools.partial(walk_transitions.run, transitions=chain, chart=args.chart.resolve())))
    if NODES in args.names:
        walks.append((NODES, lambda release: walk_nodes.run(release, args.old_chart and args.old_chart.resolve())))
    if LOST_SERVER in args.names:
        walks.append((LOST_SERVER, walk_lost_server.run))
    if scenarios or "mesh" in args.names:
        walks.insert(0, ("mesh", lambda release: mesh(release, scenarios)))
    # The tutorial runs first because it leaves nothing behind, not even its namespace.
    if "tutorial" in args.names and not on_cluster(cluster, "tutorial", walk_tutorial.run):
        return False
    for number, (name, walk) in enumerate(walks):
        if number:
            cluster.kubectl("delete", "namespace", "consul", f"--timeout={TIMEOUT}s")
        if not on_cluster(cluster, name, walk):
            return False
    return passed


def main() -> int:
    """Prepares the cluster and the image, and runs the tests."""
    args = arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    host = execute([LAB, "check"], os.environ, check=False)
    if host.returncode != 0:
        print(host.stdout.strip())
        return UNSUPPORTED
    if WITH_GATEWAY_API & {name.partition(".")[0] for name in args.names}:
        gateway_suite.source()
    if CONFORMANCE.keys() & args.names:
        with step("build the conformance suite"):
            gateway_suite.build(MESH_CONFORMANCE in args.names)
    with contextlib.ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="praetor-k8s-")))
        binaries = args.binaries.resolve() if args.binaries else scratch / "release"
        programs = Programs(binaries / "praetor", binaries / "praetor-k8s", args.envoy and args.envoy.resolve())
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1))
        # Start this thread before the network is isolated, so that cargo keeps the host's network.
        image = None if args.installed else pool.submit(build_images, args, programs, scratch)
        if image and not args.binaries:
            # Finish the build first: even an idle cluster would slow the compiler down.
            with step("cargo xtask image"):
                image.result()
        given = os.environ.get("PRAETOR_TEST_LAB")
        cluster = Cluster(Path(given) if given else stack.enter_context(own_lab()), programs, scratch)
        if image:
            with step("build and load the image"):
                load_images(cluster, *image.result())
        return 0 if args.load or run_tests(args, cluster) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Failure as failure:
        sys.exit(str(failure))
