"""Compares Praetor with Consul on generated agent files: `validate` results, settings, services and checks. See README.md."""

import json
import re
import subprocess
import sys
import tempfile
from functools import cache
from http import HTTPStatus
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import command
from answers import ABSENT, Answer, differences
from datacenters import TIMEOUT, Connection, wait_for
from findings import Finding, Report, show
from steps import MANAGEMENT_TOKEN, Dice, Json, Step, fixed_id

if TYPE_CHECKING:
    from collections.abc import Iterator

REFERENCE = Path(__file__).parents[2] / "docs/reference"
BASE = {
    "node_name": "n1",
    "node_id": fixed_id(1),
    "data_dir": "data",
    "bind_addr": "127.0.0.1",
    "disable_update_check": True,
    "acl": {"tokens": {"agent_recovery": MANAGEMENT_TOKEN}},
}
# Keys that Consul Community Edition 1.21 lacks, and those that make an agent use a socket or a program of the host.
LEFT_OUT = re.compile(
    r"audit|log_libraries|migration|unknown_node_grace_period|read_replica|acl\.tokens\.(initial_nodes|migration_bridge)|autopilot\.redundancy_zone_tag"
    r"|external_checks|autopilot\.upgrade_version_tag|autopilot\.disable_upgrade_migration"
    r"|(.*\.)?(destination_)?(namespace|partition)$|service\.ports|.*local_service_ports|.*destination_port|service\.proxy\.expose\.port"
    r"|.*min_health_percent|disable_kv_key_validation|http_config\.\w+_timeout|limits\.(grpc_max_conns_per_client|http_max_request_body_size)"
    r"|telemetry\.certificate|.*tls_ecdh_curves"
    r"|enable_syslog|enable_(local_)?script_checks|check\.(docker_container_id|os_service)"
)
# With these keys, an agent responds at another address, or only after reaching a server or joining its gossip pool.
NOT_STARTED = re.compile(
    r"client_addr|addresses\.http$|ports\.http$|auto_config\.enabled|auto_encrypt\.tls|acl\.tokens\.agent_recovery|serf_.an_allowed_cidrs"
)
VALUES: dict[str, list[Json]] = {
    "boolean": [True, True, False],
    "integer": [0, 1, 2, 3, 7, 100, 9000, 70000, -1],
    "number": [0, 1, 2.5, -1],
    "duration": ["0s", "1ms", "3s", "1.5m", "9h", "1h30m", "-1s", "0", "", "5"],
    "string": [
        "",
        "a",
        "A",
        "a.b",
        "a b",
        "127.0.0.3",
        "127.0.0.3:9000",
        "::1",
        "0.0.0.0",
        "/a/",
        "http://a.example/",
    ],
    "list of strings": [
        [],
        [""],
        ["a"],
        ["a", "a"],
        ["+a", "-b"],
        ["/a"],
        ["127.0.0.3", "127.0.0.4:9000"],
        ["10.0.0.0/8"],
        "a",
    ],
    "map of strings": [
        {},
        {"a": "b"},
        {"A": "5s"},
        {"a": ""},
        {"a b": "c"},
        {"consul-a": "b"},
    ],
    "map of string lists": [{}, {"A": ["b"]}, {"a": ["b", "c"]}, {"a": "b"}],
    "map of blocks": [
        {},
        {"lan": {"address": "127.0.0.3"}},
        {"a": {"address": "a.b", "port": 7}},
    ],
}
WRONG_TYPES: list[Json] = ["true", "1", 1, 1.5, True, [1]]
# Extra settings that a key with the given prefix requires.
CONTEXT: dict[str, Json] = {
    "service.proxy.upstreams.": {
        "service.proxy.upstreams.destination_name": "db",
        "service.proxy.upstreams.local_bind_port": 9001,
    },
    "service.proxy.expose.paths.": {
        "service.proxy.expose.paths.path": "/a",
        "service.proxy.expose.paths.listener_port": 9002,
    },
    "service.proxy.": {
        "service.kind": "connect-proxy",
        "service.port": 21000,
        "service.proxy.destination_service_name": "api",
    },
    "service.": {"service.name": "web"},
    "check.": {"check.name": "c"},
}
LISTS_OF_BLOCKS = ("upstreams", "paths", "add_headers")
SIDECAR = "service.connect.sidecar_service."
# The secrets in `DebugConfig`, with the keys that set them. The first key present wins. `BASE` sets the recovery token.
SECRETS = {
    ".ACLInitialManagementToken": ["acl.tokens.initial_management"],
    ".ACLTokens.ACLAgentToken": ["acl.tokens.agent"],
    ".ACLTokens.ACLConfigFileRegistrationToken": [
        "acl.tokens.config_file_service_registration"
    ],
    ".ACLTokens.ACLDNSToken": ["acl.tokens.dns"],
    ".ACLTokens.ACLDefaultToken": ["acl.tokens.default"],
    ".ACLTokens.ACLReplicationToken": ["acl.tokens.replication"],
    ".AutoConfig.IntroToken": ["auto_config.intro_token"],
    ".Checks[].Token": ["check.token"],
    ".EncryptKey": ["encrypt"],
    ".Services[].Token": ["service.token"],
    ".Services[].Connect.SidecarService.Token": [SIDECAR + "token"],
    ".TLS.GRPC.KeyFile": ["tls.grpc.key_file", "tls.defaults.key_file"],
    ".TLS.HTTPS.KeyFile": ["tls.https.key_file", "tls.defaults.key_file"],
    ".TLS.InternalRPC.KeyFile": ["tls.internal_rpc.key_file", "tls.defaults.key_file"],
    ".UIConfig.MetricsProxy.AddHeaders[].Value": [
        "ui_config.metrics_proxy.add_headers.value"
    ],
}
# Settings that once exposed a difference. They are stored literally, because a new key changes what every seed generates.
REGRESSIONS: list[dict[str, Json]] = [
    dict.fromkeys(chain(*SECRETS.values()), "AAECAwQFBgcICQoLDA0ODw==")
    | {"service.name": "web", "service.port": 80, "check.name": "c", "check.ttl": "1h"},
    {"node_id": ""},
    {"protocol": 0},
    {"default_intention_policy": "a"},
    {"limits.request_limits.mode": ""},
    {"ui_config.content_path": ""},
    {
        "telemetry.dogstatsd_addr": "127.0.0.3",
        "telemetry.disable_per_tenancy_usage_metrics": True,
    },
    {
        "telemetry.statsd_address": "127.0.0.3",
        "telemetry.statsite_address": ":9000",
        "telemetry.retry_failed_connection": False,
    },
    {
        "service.name": "web",
        "service.kind": "a",
        "service.port": 80,
        SIDECAR + "kind": "a",
    },
    {"service.name": "web", "service.connect.native": True},
    CONTEXT["service.proxy."]
    | {
        "service.name": "web",
        "service.proxy.destination_service_id": "a",
        "service.proxy.local_service_socket_path": "a",
    },
    {"auto_config.authorization.static.clock_skew_leeway": "5"},
]


class File(NamedTuple):
    """A generated configuration file. `settings` holds its values by dotted key."""

    name: str
    text: str
    settings: dict[str, Json]

    def remark(self, place: str) -> str:
        """Describes this file for the rules in `known.txt` that may accept a difference at `place`."""
        if place in SECRETS and not next(
            (self.settings[key] for key in SECRETS[place] if key in self.settings), ""
        ):
            return "unset secret "
        return (
            "socket "
            if place.endswith(".Port") and self.settings.get(SIDECAR + "socket_path")
            else ""
        )


@cache
def keys() -> dict[str, list[Json]]:
    """Maps each documented config key to test values: samples of its type, its default, and values quoted in its description."""
    rows = re.findall(
        r"^\| `([a-z0-9_.]+)` \| ([a-z ]+) \| (.*)$",
        "".join((REFERENCE / page).read_text() for page in ("configuration.md", "definitions.md")),
        re.MULTILINE,
    )
    found = {
        key: (kind, re.findall(r'`"?([\w-]+)"?`', rest))
        for key, kind, rest in rows
        if kind in VALUES and not LEFT_OUT.match(key)
    }
    # Path settings get only relative values, because an absolute path would be outside the test's directory.
    files = re.compile(r".*(_dir|_file|ca_path|socket_path|\.dir)$")
    return {
        key: ["", "a", "a/b"]
        if files.match(key)
        else VALUES[kind] + (words * 2 if kind == "string" else [])
        for key, (kind, words) in found.items()
    }


def hcl(value: Json) -> str:
    if isinstance(value, list):
        return f"[{', '.join(map(hcl, value))}]"
    if not isinstance(value, dict):
        return json.dumps(value)
    lines = (
        f"{json.dumps(key) if ' ' in key else key} {'' if isinstance(item, dict) else '= '}{hcl(item)}\n"
        for key, item in value.items()
    )
    return "{\n" + "".join(lines) + "}"


def file_of(name: str, settings: dict[str, Json]) -> File:
    tree: Json = {}
    for key, value in settings.items():
        *blocks, last = key.split(".")
        node = tree
        for block in blocks:
            node = (
                node.setdefault(block, [{}])[0]
                if block in LISTS_OF_BLOCKS
                else node.setdefault(block, {})
            )
        node[last] = value
    return File(
        name, json.dumps(tree) if name.endswith(".json") else hcl(tree)[2:-1], settings
    )


def generate(seed: int) -> File:
    """A file with up to three settings, mostly of one block. Some checks belong to a service, and some services are sidecars."""
    r = Dice(f"agent files {seed}")
    first = r.choice(list(keys()))
    related = [
        key
        for key in keys()
        if re.split(r"[._]", key)[0] == re.split(r"[._]", first)[0]
    ]
    chosen = sorted({first, *r.choices(related, k=r.one(0, 0, 1, 2))})
    settings = r.some(0.5, server=True)
    for prefix, context in CONTEXT.items():
        settings |= context if any(key.startswith(prefix) for key in chosen) else {}
    if first.startswith("check."):
        settings |= r.one(
            {"check.ttl": "1h"},
            {"check.tcp": "127.0.0.1:1", "check.interval": "1h"},
            {"check.interval": "1h"},
        )
    settings |= {
        key: r.choice(WRONG_TYPES if r.chance(0.08) else keys()[key]) for key in chosen
    }
    for prefix, nested in (("check.", "service.check."), ("service.", SIDECAR)):
        if first.startswith(prefix) and r.chance(0.3):
            settings = {"service.name": "api", "service.port": 80} | {
                key.replace(prefix, nested, 1): value for key, value in settings.items()
            }
    return file_of(r.one("file.json", "file.hcl"), settings)


def registered(agent: Connection) -> Json:
    """The agent's services and checks, without the results of checks that run on their own."""
    checks = agent.get("/v1/agent/checks")
    for check in checks.values():
        if check["Type"] != "ttl":
            del check["Status"], check["Output"]
    return {"agent/services": agent.get("/v1/agent/services"), "agent/checks": checks}


def values_of(
    binary: Path, directory: Path, arguments: list[str], file: File
) -> Answer:
    """Starts an agent. The status is `exits` if the agent exits instead of responding."""
    agent, answer = Connection("n1", "127.0.0.1"), Answer("exits", None)

    def has_answered_or_ended() -> bool:
        nonlocal answer
        try:
            response = agent.send("GET", "/v1/agent/self")
        except OSError:
            agent.http.close()
            return process.poll() is not None
        answer = Answer(response.status, None)
        if response.status == HTTPStatus.OK:
            own = json.loads(response.text)
            config = own["DebugConfig"]
            if (
                file.settings.get("node_id") == ""
                and config["NodeID"] == own["Config"]["NodeID"]
            ):
                config["NodeID"] = "(generated)"
            defines = any(key.startswith(tuple(CONTEXT)) for key in file.settings)
            answer = Answer(
                response.status,
                {"DebugConfig": config} | (registered(agent) if defines else {}),
            )
        return True

    with (directory / "log").open("w") as log:
        process = subprocess.Popen(
            [binary, "agent", *(f"-config-file={name}" for name in arguments)],
            cwd=directory,
            stdout=log,
            stderr=log,
        )
    try:
        wait_for(f"{binary} answers or ends", has_answered_or_ended)
    finally:
        process.kill()
        process.wait()
    return (
        answer
        if answer.body
        else answer._replace(text=(directory / "log").read_text()[-300:])
    )


def answer_of(binary: Path, file: File) -> Answer:
    with tempfile.TemporaryDirectory() as name:
        directory, arguments = Path(name), ["base.json", file.name]
        (directory / "base.json").write_text(json.dumps(BASE))
        (directory / file.name).write_text(file.text)
        verdict = subprocess.run(
            [binary, "validate", *arguments],
            cwd=directory,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
        if verdict.returncode:
            return Answer(
                "invalid", None, text=(verdict.stdout + verdict.stderr)[-300:]
            )
        if any(NOT_STARTED.match(key) for key in file.settings):
            return Answer("valid", None)
        return values_of(binary, directory, arguments, file)


def compare(file: File, praetor: Answer, consul: Answer) -> Iterator[Finding]:
    steps = [Step("file", "FILE", file.name, file.text)]
    if praetor.status != consul.status:
        settings = " ".join(
            f"{key}={show(value)}" for key, value in sorted(file.settings.items())
        )
        yield Finding(
            f"file with {settings}: status {praetor.status}, Consul {consul.status}",
            praetor.text,
            consul.text,
            steps,
        )
        return
    for part, expected in (consul.body or {}).items():
        for place, ours, theirs in differences(
            praetor.body.get(part, ABSENT), expected
        ):
            # Ignore `DebugConfig` settings that only Praetor has.
            if theirs != ABSENT or part != "DebugConfig":
                yield Finding(
                    f"{part}: {file.remark(place)}{place}",
                    show(ours),
                    show(theirs),
                    steps,
                )


def main() -> bool:
    flags = command.parse(command.parser(__doc__, range(100), with_consul=True))
    if flags.consul:
        files = {f"seed {seed}": generate(seed) for seed in flags.seeds}
        files |= {
            f"regression {number}": file_of("file.hcl", settings)
            for number, settings in enumerate(REGRESSIONS)
        }
        cases = (
            (origin, file, answer_of(flags.consul, file))
            for origin, file in files.items()
        )
    else:
        cases = (
            (origin, File(*file), Answer(*answer))
            for origin, file, answer in command.replay(flags.recordings, "agent-files")
        )
    if flags.record:
        command.record(flags.recordings, "agent-files", cases)
        return True
    report = Report("agent-files")
    for origin, file, expected in cases:
        for finding in report.add(
            origin, compare(file, answer_of(flags.praetor, file), expected)
        ):
            finding.print(origin, finding.steps)
    return report.conclude()


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
