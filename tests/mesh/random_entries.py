"""An entry that is accepted never makes Envoy reject its configuration.

`PRAETOR_SEED` chooses the run, and `PRAETOR_ROUNDS` makes it longer.
"""

import json
import os
import subprocess
from functools import partial

from cases import case
from datacenter import SEED, Datacenter, Json, ask, free_port, upstream
from entry_generator import OPERATORS, Generator
from observing import cluster

ROUNDS = 8
ATTEMPTS = 500
"""Maximum number of consecutive rejected entries of one kind."""


def certificates(dc: Datacenter) -> list[Json]:
    """Writes certificates of several kinds, and returns references to those that were accepted."""
    curve = ["ec", "-pkeyopt"]
    accepted = [{"Kind": "file-system-certificate", "Name": "files"}]
    for name, subject, key in (
        ("rsa", "/CN=a.test", ["rsa:2048"]),
        ("p256", "/CN=*.test", [*curve, "ec_paramgen_curve:P-256"]),
        ("p224", "/CN=b.test", [*curve, "ec_paramgen_curve:P-224"]),
        ("ed25519", "/CN=A.test", ["ed25519"]),
        ("nameless", "/O=test", [*curve, "ec_paramgen_curve:P-256"]),
    ):
        files = {"Certificate": dc.dir / f"{name}.pem", "PrivateKey": dc.dir / f"{name}.key"}
        command = ["openssl", "req", "-x509", "-nodes", "-subj", subject, "-newkey", *key]
        subprocess.run([*command, "-out", files["Certificate"], "-keyout", files["PrivateKey"]], check=True, capture_output=True)
        reference = {"Kind": "inline-certificate", "Name": name}
        if dc.call("PUT", "/v1/config", reference | {field: path.read_text() for field, path in files.items()}).status == 200:
            accepted.append(reference)
    dc.entry("file-system-certificate", "files", Certificate=str(dc.dir / "rsa.pem"), PrivateKey=str(dc.dir / "rsa.key"))
    return accepted


def rejections(dc: Datacenter, proxy: str) -> dict[str, int]:
    """The nonzero counters of rejected xDS updates."""
    return {name: count for name, count in dc.stats(proxy, ".*update_rejected").items() if count}


def has_answered(dc: Datacenter, proxy: str, marker: int) -> bool:
    """Whether a proxy has fully applied the update that changes the port of the service `marker`, or has rejected a resource."""
    if rejections(dc, proxy):
        return True
    arrived = f"127.0.0.1:{marker}::" in ask(dc.admins[proxy], "/clusters").text
    return arrived and all(status["Current"] for status in dc.get("/v1/agent/connect/proxies") if status["Service"] == proxy)


def bootstrap_is_valid(dc: Datacenter) -> None:
    """Fails unless Envoy accepts a newly generated bootstrap configuration."""
    command = [str(dc.programs.praetor), "connect", "envoy", "-sidecar-for", "web", "-envoy-binary", str(dc.programs.envoy)]
    env = {"CONSUL_HTTP_ADDR": f"127.0.0.1:{dc.http}", "TMPDIR": str(dc.dir)}
    done = subprocess.run([*command, "--", "--mode", "validate", "-l", "error"], env=env, capture_output=True, check=False)
    assert done.returncode == 0, done.stderr[-2000:]


@case(proxies="envoy")
def random_entries_are_accepted_by_envoy(dc: Datacenter) -> None:
    print(f"random entries: PRAETOR_SEED={SEED}", flush=True)
    ports = [free_port() for _ in range(7)]
    make = Generator(SEED, ports, certificates(dc))
    config = {"protocol": "http", "envoy_extra_static_clusters_json": cluster("sds", ports[6], http2=True)}
    every_operator = " ".join(f"%{name}%" for name, kind in OPERATORS if kind == "plain")
    logs = {"Enabled": True, "Type": "file", "Path": "/dev/null", "TextFormat": every_operator}
    dc.entry("proxy-defaults", "global", Config=config, AccessLogs=logs)
    dc.entry("service-defaults", "rpc", Protocol="grpc")
    dc.entry("service-defaults", "marker", Protocol="tcp")
    dc.entry("tcp-route", "marker", Parents=[{"Name": "api", "SectionName": "marker"}], Services=[{"Name": "marker"}])
    for name in ("a", "b"):
        dc.service(name, sidecar=False, Connect={"Native": True})
    transparent = {"Mode": "transparent", "TransparentProxy": {"OutboundListenerPort": free_port()}}
    dc.service("web", upstream("a", ports[0]), upstream("plain", free_port()), upstream("marker", free_port()), proxy=transparent)
    for kind, name in (("ingress", "in"), ("terminating", "out"), ("api", "api"), ("mesh", "mesh")):
        dc.gateway(kind, name)
    # Every proxy routes to the service `marker`, whose port changes after each round.
    markers: dict[str, tuple[str, Json]] = {
        "ingress-gateway": ("Listeners", {"Port": free_port(), "Services": [{"Name": "marker"}]}),
        "api-gateway": ("Listeners", {"Name": "marker", "Port": free_port(), "Protocol": "tcp"}),
        "terminating-gateway": ("Services", {"Name": "marker"}),
    }
    kinds = ["proxy-defaults", "mesh", "service-defaults", "service-resolver", "service-splitter", "service-router"]
    makers = [(kind, getattr(make, kind.replace("-", "_"))) for kind in (*kinds, *markers, "http-route", "tcp-route")]
    for number in range(int(os.environ.get("PRAETOR_ROUNDS") or ROUNDS)):
        written = []
        for kind, fields in (*makers, ("service-defaults", make.external_service)):
            for _ in range(ATTEMPTS):
                entry = {"Kind": kind, **fields()}
                if kind in markers:
                    entry[markers[kind][0]].append(markers[kind][1])
                if (answer := dc.call("PUT", "/v1/config", entry)).status == 200:
                    break
            assert answer.status == 200, f"no {kind} is accepted: {answer.text}"
            written.append(json.dumps(entry)[:1500])
        marker = free_port()
        dc.service("marker", port=marker, sidecar=False, Connect={"Native": True})
        bootstrap_is_valid(dc)
        for proxy in dc.admins:
            where = f"seed {SEED}, round {number}, {proxy}"
            dc.until(where, partial(has_answered, dc, proxy, marker), bool)
            assert not rejections(dc, proxy), "\n".join([where, *written, dc.logs()])
