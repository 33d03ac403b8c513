"""The benchmarks. Each runs its commands, and returns its tables by the names of their blocks in the pages."""

import re
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

import figures
from pages import ROOT, Failure, caption, rows_of, table
from session import PLAIN, Session, find

type Tables = dict[str, str]

PROXY_ROWS = {
    f"{protocol}-{size}-{connections}": f"{name}, {shown}, {count}"
    for size, shown in (("1k", "1 KiB"), ("1m", "1 MiB"))
    for protocol, name in (("http1", "HTTP/1.1"), ("grpc", "gRPC"))
    for connections, count in (("c64", 64), ("single", 1))
}
FLEET_ROWS = r"all services|(client|leader): (CPU|private)|traffic|idle, doctor: |DNS in|every agent lists them|served a read|peak"
FEATURE_ROWS = r"change query|overwrite|first replication|external TCP"
SIZING_ROWS = r"blocking queries$|^CPU, |^private memory, |descriptors|reaches"
TROUBLES = {
    "Pause": "One host frozen for {}",
    "LossyHost": "One host loses {} of its packets each way",
    "LossyHostWithoutTcp": "One host loses {} and rejects TCP",
    "LossyNetwork": "The whole network loses {}",
    "SlowHost": "One host's packets are delayed by up to {} each way",
    "Saturated": "Every process stalls repeatedly for up to {}",
}


def keep(name: str, output: str) -> str:
    """Stores all tables of a command in `bench/results`, and returns its output."""
    lines = "".join(line for line in output.splitlines(keepends=True) if line.startswith("|"))
    tables = re.sub(r"^(?=.*\n\|-)", "\n", lines, flags=re.MULTILINE)
    (ROOT / f"bench/results/{name}.md").write_text(f"# Benchmark `{name}`\n\n{caption()}[Benchmarks](../../docs/reference/benchmarks.md) has the method.\n{tables}")
    return output


def capitalized(text: str) -> str:
    """Leaves the other letters alone, and the units that begin some labels."""
    return text if re.match(r"m?s ", text) else text[:1].upper() + text[1:]


def printed(output: str, first: str = "", rows: str = "") -> str:
    """The command's table whose header begins with `first`, with the rows whose labels match `rows`."""
    text = find(rf"^\| {re.escape(first)}.*\n\| ?-.*\n(\|.*\n)+", output)[0]
    header, *body = rows_of(text)
    return table([capitalized(cell) for cell in header], ([capitalized(label), *rest] for label, *rest in body if re.search(rows, label)))


def only(*chosen: Sequence[figures.Figure]) -> tuple[str, str]:
    """The arguments that select the scenarios of these figures."""
    return "--only", ",".join(dict.fromkeys(figure.scenario for group in chosen for figure in group))


def agent(session: Session) -> Tables:
    """At a server and through a client agent."""
    # matplotlib is installed only for `.ci/soak release`.
    from chart import draw

    programs = ("--consul", session.consul, "--etcd", session.tool("etcd"))
    output = keep("agent", session.bench("--seconds", "3", "--rounds", "3", *programs, *only(figures.AGENT, figures.CLIENT)))
    tables = {
        "consul": figures.comparison(output, figures.AGENT),
        "etcd": figures.comparison(output, figures.AGENT, "etcd"),
        "client": figures.comparison(output, figures.CLIENT),
        "summary": figures.summary(output),
    }
    ratios = {figure.label: found[0] for figure in figures.AGENT if (found := figures.ratios(output, figure, "Consul"))}
    draw(ratios, ROOT / "docs/images/benchmarks.svg")
    return tables


def against_consul(name: str, chosen: Sequence[figures.Figure]) -> Callable[[Session], Tables]:
    """A part with one table."""
    return lambda session: {name: figures.comparison(keep(name, session.bench("--rounds", "3", "--consul", session.consul, *only(chosen))), chosen)}


def scale(session: Session) -> Tables:
    """Scenarios that Consul does not run."""
    return {"scale": figures.alone(keep("scale", session.bench("--seconds", "3", "--rounds", "3", *only(figures.SCALE))), figures.SCALE)}


def static(session: Session) -> Tables:
    """musl against glibc."""

    def build(library: str) -> Path:
        output = session.run(session.praetor.with_name("xtask"), "build", "--target", f"x86_64-unknown-linux-{library}", **PLAIN)
        return Path(output.splitlines()[-1], "praetor")

    chosen = [figure for figure in figures.AGENT if figure.scenario in {"T1 default", "T2 consistent", "T3 64", "T4 64", "T6 10", "T9 A3"}]
    output = session.bench("--seconds", "2", "--rounds", "5", "--ours", build("musl"), "--baseline", build("gnu"), *only(chosen))
    return {"static": table(["Scenario", "Throughput ratio"], ([one.label, f"{figures.ratios(output, one, 'baseline')[0]:.2f}x"] for one in chosen))}


def fleet_table(output: str) -> str:
    """The main figures of `bench fleet`."""
    rows = ((f"{phase}, {figure}", value) for phase, figure, value in rows_of(output))
    return table(["Measurement", "Result"], ([capitalized(label), value] for label, value in rows if re.search(FLEET_ROWS, label)))


def false_alarms(output: str) -> str:
    """One row for each kind of trouble, with all of its strengths."""
    rows = []
    for trouble, label in TROUBLES.items():
        runs = re.findall(rf"^{trouble}\(([\d.]+)(s?)\): a false alarm in (\d+) of 100 runs", output, re.MULTILINE)
        if not runs:
            raise Failure(f"the output lacks {trouble}")
        strengths = "/".join(amount if unit else f"{float(amount) * 100:.0f}" for amount, unit, _ in runs)
        rows.append([label.format(f"{strengths} {runs[0][1] or '%'}"), "/".join(count for _, _, count in runs)])
    return table(["Condition", "Runs with a false alarm"], rows)


def gossip(session: Session) -> Tables:
    """The simulated pools."""
    bench = ("cargo", "bench", "--quiet", "--package", "gossip", "--bench")
    small = session.run(*bench, "detection", **PLAIN)
    large = session.run(*bench, "scale", "--", "--nodes", "10000", "--joining", "10000", **PLAIN)
    times = re.findall(r"^(.*): all know after median (\S+ s), p99 (\S+ s), max (\S+ s);", small, re.MULTILINE)
    phases = re.findall(r"^(.*): (\S+ s), (\d+) false alarms; per member and second \S+ packets, (\d+) B UDP, (\d+) B TCP", large, re.MULTILINE)
    return {
        "detection": table(["Failed members", "Median", "p99", "Slowest"], times),
        "false-alarms": false_alarms(small),
        "gossip-scale": table(["Phase", "Time", "False alarms", "UDP, B/s", "TCP, B/s"], ([capitalized(what), *rest] for what, *rest in phases)),
    }


def bridge(session: Session) -> Tables:
    """The mirror's lag and load, the pause of `migrate finish`, and those of the other ways to migrate."""
    command = ("python3", "-B", "tests/migration/bridge.py", session.release(), session.consul)
    output = session.run(*command, "--measure", "1000") + session.run(*command, "--finish", "100000")
    rehearsed = session.python("tests/mesh/rehearsal.py", session.release(), session.envoy, session.consul)
    return {"bridge": table(["Measurement", "Result"], rows_of(output)), "cut-over": printed(rehearsed, "Requests")}


def kubernetes(session: Session) -> Tables:
    """The controller, and requests during disruptions."""
    binaries = ("--binaries", session.release().parent)
    session.release("praetor-k8s")

    def run(script: str, *arguments: str) -> str:
        return session.run(f"tests/kubernetes/{script}.py", *binaries, *arguments, PRAETOR_TEST_XTASK=str(session.praetor.with_name("xtask")))

    return {
        "kubernetes": printed(run("benchmark")),
        "disruptions": printed(run("run", "nodes"), "Operation"),
        "lost-server": printed(run("run", "lost-server"), "Address"),
    }


def proxy_tables(output: str) -> Tables:
    """The main figures of `bench proxy`."""
    rows = rows_of(output)

    def ratio(row: str, figure: str) -> str:
        return next(cells[5] for cells in rows if cells[0] == row and cells[1].startswith(figure))

    requests = ([label, ratio(row, "CPU of both"), ratio(row, "added p50")] for row, label in PROXY_ROWS.items())
    memory = ([capitalized(cells[1]), *cells[2:4]] for cells in rows if cells[0] == "memory" and "anonymous" in cells[1])
    return {
        "proxy": table(["Response and connections", "CPU per request", "Added p50"], requests),
        "proxy-memory": table(["Memory of a sidecar", "Built-in", "Envoy"], memory),
    }


def proxy(session: Session) -> Tables:
    """The built-in sidecar and mesh gateway against Envoy."""
    common = ("--envoy", session.envoy, "--seconds", "1", "--rounds", "5")
    keep("gateway", session.bench("gateway", *common))
    return proxy_tables(keep("proxy", session.bench("proxy", *common, "--haproxy", session.tool("haproxy"))))


def proxy_failures(session: Session) -> Tables:
    """Failed requests, and the time to start."""
    command = ("tests/mesh/benchmark.py", session.release(), session.envoy)
    return {f"proxy-{part}": printed(session.python(*command, part, isolated=True)) for part in ("failures", "start")}


def features(session: Session) -> Tables:
    """Costs at ten times the usual size."""
    keep("growth", session.bench("growth"))
    return {"features": printed(keep("features", session.run(sys.executable, "-B", "bench/features/run.py", session.release())), rows=FEATURE_ROWS)}


ALL: dict[str, Callable[[Session], Tables]] = {
    "agent": agent,
    "snapshots": against_consul("snapshots", figures.SNAPSHOTS),
    "peering": against_consul("peering", figures.PEERING),
    "scale": scale,
    "static": static,
    "fleet": lambda session: {"fleet": fleet_table(keep("fleet", session.bench("fleet")))},
    "sizing": lambda session: {"sizing": printed(keep("nodes", session.bench("nodes", "--seconds", "20")), rows=SIZING_ROWS)},
    "features": features,
    "gossip": gossip,
    "bridge": bridge,
    "kubernetes": kubernetes,
    "proxy": proxy,
    "proxy-failures": proxy_failures,
}
