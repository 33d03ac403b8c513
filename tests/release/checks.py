"""The long tests. Each fails, or returns what its row of `testing.md` says."""

import functools
import itertools
import re
from collections.abc import Callable
from pathlib import Path

import figures
import installation
import mutants
from pages import ROOT, Failure, table, write_block
from session import PLAIN, Session, find

FUZZ_SECONDS = 120
# The parts of an agent refer to each other, so only the end of its process frees them: about 17 MiB for each seed.
SEEDS_PER_PROCESS = 200


def seeds(session: Session, count: int) -> str:
    """Names a range of seeds, so that it can be repeated."""
    return f"{count:,} seeds from {session.seed}"


def sweep(session: Session, count: int, *tests: str) -> str:
    """Runs simulations of whole agents in an optimised build that keeps Raft's assertions."""
    profile = ("--profile", "profiling", "--config", "profile.profiling.package.openraft.debug-assertions=true")
    command = ("cargo", "test", *profile, "--package", "praetor", "--test", "sim")
    session.run(*command, "--no-run", **PLAIN)
    failed = []
    for test, done in itertools.product(tests, range(0, count, SEEDS_PER_PROCESS)):
        batch = {"PRAETOR_SIM_FIRST_SEED": str(session.seed + done), "PRAETOR_SIM_SEEDS": str(min(SEEDS_PER_PROCESS, count - done))}
        try:
            find(r"^test result: ok\. [1-9]", session.run(*command, "--", test, **batch, **PLAIN))
        except Failure:
            failed.append(f"{test} from seed {session.seed + done}")
    if failed:
        raise Failure(f"these batches failed: {', '.join(failed)}; see {session.log}")
    return seeds(session, count)


def bugs(session: Session) -> str:
    """Every simulation in the test build, and the deliberate bugs."""
    session.soak("simulations")
    return f"{seeds(session, 200)}. Each deliberate bug is caught"


def meshes(session: Session) -> str:
    """The generated meshes."""
    session.soak("meshes")
    return f"{seeds(session, 1000)} in the model, and 30 with real proxies"


def doctor(session: Session) -> str:
    """The blind test."""
    session.soak("doctor")
    return f"Every fault is named, with seed {session.seed}"


def faults(session: Session) -> str:
    """Each workload under each nemesis, the scenarios, and peering."""
    program = ("--binary", session.release())
    output = session.jepsen(*program, "--workload", "all", "--nemesis", "all", "--time", "15s", "--seed", str(session.seed))
    session.jepsen("scenario", *program)
    session.jepsen("peering", *program, "--seed", str(session.seed))
    return f"{len(re.findall(r' ok$', output, re.MULTILINE))} runs of 15 s with seed {session.seed}, the scenarios and peering"


def soak(session: Session) -> str:
    """Two datacenters under all nemeses at once, in the build that has assertions."""
    output = session.jepsen("soak", "--binary", session.praetor, "--time", "2h", "--seed", str(session.seed), "--keep")
    rounds, operations, injected = map(int, find(r"^(\d+) rounds in \d+ s, 0 failed; (\d+) operations, (\d+) faults", output).groups())
    rows = re.findall(r"^(\S+) +(memory, MiB|descriptors) +(\S+) +(\S+) +(\S+) +ok$", output, re.MULTILINE)
    write_block("soak", table(["Minimum in a quarter of the run", "Second", "Third", "Fourth"], ([f"`{server}`: {what}", *minima] for server, what, *minima in rows)))
    return f"{rounds} rounds, {operations:,} operations and {injected:,} faults, with seed {session.seed}"


def overload(session: Session) -> str:
    """The floods, with their bounds on latency."""
    session.soak("overload", PRAETOR_OVERLOAD_BINARY=str(session.release()))
    return seeds(session, 100)


def upgrades(session: Session) -> str:
    """Rolling upgrades from each earlier release, and back."""
    for program in session.earlier:
        session.jepsen("upgrade", "--from", program, "--to", session.release())
    session.python("tests/mesh/upgrade.py", session.release(), session.envoy, session.earlier[-1])
    return f"From each of {len(session.earlier)} releases and back, in six orders"


def migration(session: Session) -> str:
    """The rehearsal, with a real Consul."""
    output = session.soak("migration", PRAETOR_TEST_CONSUL=str(session.consul))
    calls = sum(int(find(rf"^{checker}: (\d+) calls", output)[1]) for checker in ("kv", "lock"))
    return f"With {find(r'^Consul v\S+', session.run(session.consul, 'version'))[0]}; the checkers judged {calls:,} calls"


def transitions(session: Session) -> str:
    """The generated changes of a Kubernetes release."""
    session.soak("transitions")
    return f"30 transitions of seed {session.seed}"


def differential(session: Session) -> str:
    """Generated requests and files, against a real Consul."""

    def run(script: str, count: int, *programs: Path) -> str:
        return session.python(f"tests/differential/{script}.py", session.praetor, *programs, "--seeds", f"{session.seed}:{session.seed + count}")

    episodes = sum(map(int, re.findall(r"of (\d+) episodes agree", run("run", 100, session.consul))))
    run("agent_files", 1000, session.consul)
    run("permissions", 10)
    return f"{episodes:,} episodes and 1,000 agent files, with seeds from {session.seed}"


def fuzz(session: Session) -> str:
    """Each target, continuing from its corpus."""
    output = session.run("fuzz/run.py", "--seconds", str(FUZZ_SECONDS), "--jobs", "2")
    executions = [int(count.replace(",", "")) for count in re.findall(r"([\d,]+) executions", output)]
    return f"{len(executions)} targets for {FUZZ_SECONDS} s each, {sum(executions):,} inputs"


def platforms(session: Session) -> str:
    """The other platforms."""
    session.run(ROOT / "tests/platforms/run", "windows", "macos", "arm64", "arm64-musl", "musl", "packages")
    return "Windows, arm64, musl, the lints for macOS, and all packages"


def regressions(session: Session) -> str:
    """Interleaves the headline scenarios with those of the last release."""
    only = ",".join(dict.fromkeys(row.scenario for row in figures.AGENT if row.scenario != "T4 4096"))
    output = session.bench("--seconds", "2", "--rounds", "3", "--baseline", session.earlier[-1], "--only", only)
    if worse := figures.regressions(output):
        raise Failure(f"over 20 % worse in every round: {', '.join(worse)}")
    return "No headline figure has regressed by 20 %"


ALL: dict[str, Callable[[Session], str]] = {
    "simulation": lambda session: sweep(session, 2000, "a_datacenter_keeps"),
    "health": lambda session: sweep(session, 500, "health_stays", "followers_of"),
    "bugs": bugs,
    "meshes": meshes,
    "doctor": doctor,
    "faults": faults,
    "soak": soak,
    "overload": overload,
    "upgrades": upgrades,
    "migration": migration,
    "transitions": transitions,
    "differential": differential,
    "fuzz": fuzz,
    **{f"mutants-{name}": functools.partial(mutants.run, packages) for name, packages in mutants.GROUPS.items()},
    "platforms": platforms,
    "cargo-install": installation.with_cargo,
    "package": installation.from_package,
    "regressions": regressions,
}
