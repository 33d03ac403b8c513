"""Checks that `validate` predicts whether an agent starts, on chosen, generated and mutated files. See README.md."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

import command
from agent_files import BASE, File, file_of, generate, keys
from datacenters import TIMEOUT
from steps import Dice, Json

if TYPE_CHECKING:
    from collections.abc import Iterator

HOST_WARNING = "check on the agent's host"
TLS: Json = {"tls.defaults.ca_file": "ca.pem", "tls.defaults.cert_file": "cert.pem", "tls.defaults.key_file": "key.pem"}
FEDERATION: Json = {"server": True, "connect.enable_mesh_gateway_wan_federation": True}
SECONDARY: Json = FEDERATION | TLS | {"primary_datacenter": "dc0"}
SOCKET: Json = {"addresses.http": "unix://data/http.sock"}
SERVICE: Json = {"service.name": "web", "service.port": 80}
CHECK: Json = {"check.name": "c", "check.ttl": "1h"}
# Files for each kind of startup failure, and similar files that start, keyed by the expected verdict of `validate`.
CHOSEN: dict[str, list[Json]] = {
    "invalid": [
        {"log_level": "verbose"},
        {"enable_syslog": True, "syslog_facility": "LOCAL9"},
        {"node_id": "a"},
        {"node_name": "n" * 253, "server": True},
        {"encrypt": "AAAA"},
        {"protocol": 1},
        {"acl.down_policy": "a"},
        {"domain": "a..b"},
        {"recursors": ["127.0.0.3:99999"]},
        {"watches": [{"type": "key"}]},
        {"ports.grpc": 8500},
        {"ports.http": 8301, "client_addr": "0.0.0.0"},
        {"ports.https": 8503, "server": True},
        {"addresses.http": "unix://" + "s" * 108},
        SOCKET | {"unix_sockets.mode": "rw"},
        {"tls.defaults.verify_outgoing": True},
        {"tls.defaults.verify_incoming": True, "tls.defaults.ca_file": "missing"},
        {"tls.defaults.tls_cipher_suites": "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"},
        TLS | {"tls.defaults.key_file": "consul-agent-ca-key.pem"},
        TLS | {"tls.defaults.ca_file": "key.pem"},
        FEDERATION,
        SECONDARY | {"ports.serf_wan": -1},
        SECONDARY | {"primary_gateways": ["127.0.0.3:x"]},
        {"service.port": 80},
        SERVICE | CHECK | {"check.service_id": "wbe"},
        {"check.name": "c", "check.args": ["true"], "check.interval": "1h"},
    ],
    "host": [
        {"tls.defaults.ca_path": "missing"},
        TLS | {"tls.defaults.key_file": "missing"},
        {"pid_file": "missing/pid"},
        {"pid_file": "data"},
        {"log_file": "ca.pem/log"},
        {"audit.enabled": True, "audit.sink.a.path": "ca.pem/audit"},
        {"client_addr": "192.0.2.1"},
        {"addresses.http": "unix://missing/http.sock"},
        SOCKET | {"unix_sockets.user": "no-such-user"},
        {"data_dir": "consul", "server": True},
        {"data_dir": "damaged", "node_id": ""},
        {"data_dir": "damaged"},
    ],
    "valid": [
        SOCKET | {"unix_sockets.mode": "0660", "pid_file": "data/pid", "log_file": "logs/agent.log"},
        {"ports.grpc": 8300, "unix_sockets.mode": "rw", "syslog_facility": "LOCAL9", "node_name": "n" * 253},
        {"ports.grpc": 8500, "addresses.grpc": "127.0.0.3", "data_dir": "consul"},
        TLS | {"tls.defaults.key_file": "mislabelled.pem", "tls.defaults.ca_file": "bundle.pem"},
        SECONDARY | SERVICE | CHECK | {"check.service_id": "web"},
    ],
}
# With these keys, an agent waits for a server or a daemon, looks up names, or does not log its startup.
# For a wrong CA provider, `validate` fails although an agent starts.
LEFT_OUT = re.compile(
    r"auto_config|enable_syslog|log_level|recursors|(retry|start)_join|primary_gateways$|telemetry\..*_addr"
    r"|.*check\.(http|tcp|udp|grpc|h2ping)$|connect\.ca_"
)


def prepare(praetor: Path, directory: Path) -> None:
    """Creates the files, such as TLS certificates, that the tested configurations refer to."""
    for arguments in (["ca", "create"], ["cert", "create", "-server"]):
        subprocess.run([praetor, "tls", *arguments], cwd=directory, capture_output=True, check=True)
    ca = (directory / "consul-agent-ca.pem").read_text()
    key = (directory / "dc1-server-consul-0-key.pem").read_text()
    label = re.compile(r"(EC )?PRIVATE KEY")
    for name, text in {
        "base.json": json.dumps(BASE),
        "ca.pem": ca,
        "cert.pem": (directory / "dc1-server-consul-0.pem").read_text(),
        "key.pem": key,
        "mislabelled.pem": label.sub("RSA PRIVATE KEY", key),
        "bundle.pem": label.sub("CERTIFICATE", key) + ca,
        "consul/raft/raft.db": "",
        "damaged/node-id": "a",
        "damaged/serf/local.keyring": "a",
    }.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def mutate(seed: int) -> Json:
    """Mutates a file from `CHOSEN` by dropping, changing or adding one setting."""
    r = Dice(f"startup {seed}")
    settings = r.choice(CHOSEN["valid"]) | r.choice(CHOSEN[r.choice(list(CHOSEN))])
    key = r.choice(list(r.one(settings, keys())))
    settings.pop(key, None)
    if key in keys() and r.chance(0.8):
        extremes: list[Json] = [2**63 - 1, 8500, 8301] if 70000 in keys()[key] else []
        settings[key] = r.choice(keys()[key] + extremes)
    return settings


def cases(seeds: range) -> Iterator[tuple[File, str | None]]:
    """Yields configuration files, each with its expected verdict if that is known."""
    for verdict, chosen in CHOSEN.items():
        yield from ((file_of("file.hcl", settings), verdict) for settings in chosen)
    for seed in seeds:
        for settings in (generate(seed).settings, mutate(seed)):
            yield file_of("file.json", {key: value for key, value in settings.items() if not LEFT_OUT.match(key)}), None


def validate(praetor: Path, directory: Path, names: list[str]) -> tuple[str, str]:
    """Runs `praetor validate` and returns its verdict and output."""
    before = set(directory.rglob("*"))
    done = subprocess.run([praetor, "validate", *names], cwd=directory, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert done.returncode in {0, 1}, done.stderr
    assert set(directory.rglob("*")) == before, "validate has written files"
    return "invalid" if done.returncode else "host" if HOST_WARNING in done.stderr else "valid", done.stderr


def startup_failure(praetor: Path, directory: Path, names: list[str]) -> str | None:
    """Starts an agent and returns its log if it exits during startup."""
    arguments = [str(praetor), "agent", *(f"-config-file={name}" for name in names)]
    with subprocess.Popen(arguments, cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as agent:
        deadline = threading.Timer(TIMEOUT, agent.kill)
        deadline.start()
        log = ""
        try:
            for line in agent.stdout or ():
                if "agent running!" in line:
                    return None
                log += line
        finally:
            deadline.cancel()
            agent.kill()
        return log


def main() -> bool:
    flags = command.parse(command.parser(__doc__, range(100), with_consul=False))
    counts: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as template:
        prepare(flags.praetor, Path(template))
        for file, expected in cases(flags.seeds):
            with tempfile.TemporaryDirectory() as name:
                directory = Path(shutil.copytree(template, name, dirs_exist_ok=True))
                (directory / file.name).write_text(file.text)
                verdict, messages = validate(flags.praetor, directory, ["base.json", file.name])
                failure = startup_failure(flags.praetor, directory, ["base.json", file.name])
            counts[verdict] += 1
            # An agent may start even though a resource is missing on the host.
            agrees = (verdict == "valid") == (failure is None) or (verdict, expected) == ("host", None)
            if not agrees or expected not in {None, verdict}:
                counts["wrong"] += 1
                print(f"{file.settings}\n  validate: {verdict} {messages}\n  agent: {'starts' if failure is None else failure[-400:]}")
    print(dict(counts))
    return not counts["wrong"]


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
