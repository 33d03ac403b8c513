"""Checks that `validate` predicts whether an agent starts, on chosen, generated and mutated files. See README.md."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING

import command
from agent_files import BASE, File, file_of, generate, keys
from datacenters import TIMEOUT, Connection
from steps import Dice, Json

if TYPE_CHECKING:
    from collections.abc import Iterator

HOST_WARNING = re.compile(r"check on the agent's host|other TLS files on its host")
REMEDY_WARNING = re.compile(r"the agent starts only with (?!other TLS files)")
NAMES = ["base.json", "file.json"]
TLS: Json = {"tls.defaults.ca_file": "ca.pem", "tls.defaults.cert_file": "cert.pem", "tls.defaults.key_file": "key.pem"}
FEDERATION: Json = {"server": True, "connect.enable_mesh_gateway_wan_federation": True}
SECONDARY: Json = FEDERATION | TLS | {"primary_datacenter": "dc0"}
SOCKET: Json = {"addresses.http": "unix://data/http.sock"}
SERVICE: Json = {"service.name": "web", "service.port": 80}
CHECK: Json = {"check.name": "c", "check.ttl": "1h"}
SCRIPT: Json = {"check.name": "c", "check.args": ["true"], "check.interval": "1h"}
SIDECAR: Json = SERVICE | {"service.connect.sidecar_service.tags": ["a"]}
# Files for each kind of startup failure, and similar files that start, keyed by the expected verdict of `validate`.
CHOSEN: dict[str, list[Json]] = {
    "invalid": [
        {"acl.down_policy": "a"},
        {"recursors": ["127.0.0.3:99999"]},
        {"watches": [{"type": "key"}]},
        {"tls.defaults.tls_cipher_suites": "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"},
        {"service.port": 80},
        {"log_level": "verbose"},
        # A problem with a remedy hides no other.
        {"node_id": "a", "acl.default_policy": "Deny"},
        {"tls.defaults.verify_outgoing": True, "tls.grpc.tls_cipher_suites": "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA"},
        SERVICE | {"service.check.args": ["true"], "service.check.interval": "1h", "check.ttl": "1h"},
    ],
    "remedy": [
        {"enable_syslog": True, "syslog_facility": "LOCAL9"},
        {"node_id": "a"},
        {"node_name": "n" * 253, "server": True},
        {"encrypt": "AAAA"},
        {"protocol": 1},
        {"domain": "a..b"},
        {"watches": [{"type": "nodes", "args": ["true"]}], "ports.http": -1},
        {"ports.grpc": 8500},
        {"ports.http": 8301, "client_addr": "0.0.0.0"},
        {"ports.https": 8503, "server": True},
        {"addresses.http": "unix://" + "s" * 108},
        SOCKET | {"unix_sockets.mode": "rw"},
        {"tls.defaults.verify_outgoing": True},
        {"tls.defaults.verify_incoming": True, "tls.defaults.ca_file": "ca.pem"},
        FEDERATION,
        SECONDARY | {"ports.serf_wan": -1},
        SECONDARY | {"node_name": "a.b"},
        SECONDARY | {"primary_gateways": ["127.0.0.3:x"]},
        SCRIPT,
        SERVICE | {"service.check.args": ["true"], "service.check.interval": "1h"},
        SIDECAR | {"ports.sidecar_min_port": 0, "ports.sidecar_max_port": 0},
        SERVICE | CHECK | {"check.service_id": "wbe"},
        SCRIPT | {"check.service_id": "db"},
    ],
    "host": [
        TLS | {"tls.defaults.key_file": "consul-agent-ca-key.pem"},
        TLS | {"tls.defaults.ca_file": "key.pem"},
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
LEFT_OUT = re.compile(
    r"auto_config|auto_encrypt\.tls|enable_syslog|log_level|recursors|(retry|start)_join|primary_gateways$|telemetry\.(.*_addr|circonus)"
    r"|.*check\.(http|tcp|udp|grpc|h2ping)$|connect\.ca_|cloud\."
)
# Flags with a usable value for each setting that a file can get wrong, and the changes to them that turn features off.
FLAGS = (
    "-enable-local-script-checks -log-level=info -syslog=false -node=n1 -protocol=2 -domain=consul -alt-domain= -encrypt="
    f" -node-id={BASE['node_id']} -data-dir=data -pid-file= -log-file= -client=127.0.0.1 -http-port=8500 -https-port=-1"
    " -grpc-port=-1 -grpc-tls-port=-1 -dns-port=8600 -server-port=8300 -serf-lan-port=8301 -serf-wan-port=8302"
).split()
VARIATIONS = [[], ["-server=false"], ["-server=false", "-http-port=-1", "-dns-port=-1"]]
# Consul starts with these, but no flag makes Praetor start, so `validate` must fail. The compatibility page lists them.
UNSUPPORTED = re.compile(r"CBC suites|zone cannot be set without region")
# A flag would override this, but `validate` fails on purpose, as its page says.
STRICT = re.compile(r"Invalid log level")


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
    if r.chance(0.5):
        settings |= r.choice(CHOSEN["remedy"])
    key = r.choice(list(r.one(settings, keys())))
    settings.pop(key, None)
    if key in keys() and r.chance(0.8):
        extremes: list[Json] = [2**63 - 1, 8500, 8301] if 70000 in keys()[key] else []
        settings[key] = r.choice(keys()[key] + extremes)
    return settings


def cases(seeds: range) -> Iterator[tuple[File, str | None]]:
    """Yields configuration files, each with its expected verdict if that is known."""
    for verdict, chosen in CHOSEN.items():
        yield from ((file_of("file.json", settings), verdict) for settings in chosen)
    for seed in seeds:
        for settings in (generate(seed).settings, mutate(seed)):
            yield file_of("file.json", {key: value for key, value in settings.items() if not LEFT_OUT.match(key)}), None


@contextmanager
def workspace(template: Path, file: File) -> Iterator[Path]:
    """Yields a new directory with the configuration and the files that it refers to."""
    with tempfile.TemporaryDirectory() as name:
        directory = Path(shutil.copytree(template, name, dirs_exist_ok=True))
        (directory / file.name).write_text(file.text)
        yield directory


def validate(program: Path, template: Path, file: File) -> tuple[str, str]:
    """Runs `validate` and returns its verdict and output."""
    with workspace(template, file) as directory:
        before = set(directory.rglob("*"))
        done = subprocess.run([program, "validate", *NAMES], cwd=directory, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert set(directory.rglob("*")) == before, "validate has written files"
    assert done.returncode in {0, 1}, done.stderr
    if done.returncode:
        return "invalid", done.stderr
    return "host" if HOST_WARNING.search(done.stderr) else "remedy" if REMEDY_WARNING.search(done.stderr) else "valid", done.stderr


@contextmanager
def agent(program: Path, directory: Path, arguments: list[str]) -> Iterator[str | None]:
    """Runs an agent. Yields `None` once it has started, or its log if it exits instead."""
    with subprocess.Popen(
        [program, "agent", *arguments], cwd=directory, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        deadline = threading.Timer(TIMEOUT, process.kill)
        deadline.start()
        try:
            log = ""
            for line in process.stdout or ():
                if "agent running!" in line:
                    yield None
                    return
                log += line
            if process.wait() == -signal.SIGKILL:
                print(f"{program} neither starts nor exits with {arguments}: {log[-400:]}", flush=True)
            yield log
        finally:
            deadline.cancel()
            process.kill()


def startup_failure(program: Path, template: Path, file: File, flags: list[str], service: str = "") -> str | None:
    """Returns the log of an agent that does not start. An earlier run of it registers `service` through the API."""
    with workspace(template, file) as directory:
        if service:
            with agent(program, directory, ["-config-file=base.json"]) as failure:
                assert failure is None, failure
                Connection("n1", "127.0.0.1").require("PUT", "/v1/agent/service/register", json.dumps({"Name": service}).encode())
        with agent(program, directory, [*(f"-config-file={name}" for name in NAMES), *flags]) as failure:
            return failure


def can_start(program: Path, template: Path, file: File) -> bool:
    """Whether an agent starts with the help of flags, settings that the file lacks, and stored state."""
    lacking = {key: value for key, value in TLS.items() if not file.settings.get(key)}
    if any(key.startswith("ports.sidecar_") for key in file.settings):
        lacking |= {"ports.sidecar_min_port": 21000, "ports.sidecar_max_port": 21255}
    flags = [*FLAGS, "-hcl", file_of("flag.hcl", lacking).text]
    service = file.settings.get("check.service_id")
    service = service if isinstance(service, str) else ""
    return any(startup_failure(program, template, file, flags + more, service) is None for more in VARIATIONS)


def mistake(praetor: Path, template: Path, file: File, verdict: str, expected: str | None) -> str | None:
    """Compares a verdict with what Praetor's own agent does."""
    if expected not in {None, verdict}:
        return f"the verdict should be {expected}"
    failure = startup_failure(praetor, template, file, [])
    if failure is None:
        # An agent may start even though a resource is missing on the host.
        return None if verdict == "valid" or (verdict, expected) == ("host", None) else "the agent starts"
    if verdict == "valid":
        return f"the agent exits: {failure[-400:]}"
    if verdict == "remedy" and not can_start(praetor, template, file):
        return f"the agent starts with no remedy: {failure[-400:]}"
    # Files that cannot be loaded are invalid even if a flag would help, as in Consul. The agent refuses them before it has a log.
    if verdict == "invalid" and "Error starting agent" in failure and can_start(praetor, template, file):
        return "the agent starts with flags or stored state"
    return None


def is_accepted(program: Path, template: Path, file: File) -> bool:
    """Whether another program's `validate` passes, and its agent can start."""
    return validate(program, template, file)[0] != "invalid" and can_start(program, template, file)


def main() -> bool:
    parser = command.parser(__doc__, range(100), with_consul=True)
    parser.add_argument("--released", type=command.binary, metavar="PRAETOR", help="release 0.2.0, to compare with as with Consul")
    flags = command.parse(parser)
    os.environ["CHECKPOINT_DISABLE"] = "1"
    others = [program for program in (flags.released, flags.consul) if program]
    counts: Counter[str] = Counter()

    def report(file: File, verdict: str, messages: str, why: str) -> None:
        counts["wrong"] += 1
        print(f"{file.settings}\n  validate: {verdict} {messages}\n  but {why}", flush=True)

    with tempfile.TemporaryDirectory() as name:
        template = Path(name)
        prepare(flags.praetor, template)
        accepted = [] if others else list(command.replay(flags.recordings, "startup"))
        for file, expected in cases(flags.seeds):
            verdict, messages = validate(flags.praetor, template, file)
            counts[verdict] += 1
            if why := mistake(flags.praetor, template, file, verdict, expected):
                report(file, verdict, messages, why)
            if verdict != "valid" and any(is_accepted(program, template, file) for program in others):
                accepted.append(file.settings)
        for settings in accepted:
            file = file_of("file.json", settings)
            verdict, messages = validate(flags.praetor, template, file)
            counts["accepted by others"] += 1
            if verdict == "invalid" and not UNSUPPORTED.search(messages) and not STRICT.search(messages):
                report(file, verdict, messages, "Consul or 0.2.0 passes it, and can start with it")
    if flags.record:
        command.record(flags.recordings, "startup", accepted)
    print(dict(counts))
    return not counts["wrong"]


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
