"""Compares the verdict of `validate` on generated agent files, and the values in `/v1/agent/self`, with Consul's. See README.md."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from functools import cache
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING

import command
from answers import ABSENT, Answer, differences
from datacenters import TIMEOUT, Connection, wait_for
from findings import Finding, Report, show
from steps import MANAGEMENT_TOKEN, Dice, Json, Step, fixed_id

if TYPE_CHECKING:
    from collections.abc import Iterator

REFERENCE = Path(__file__).parents[2] / "docs/reference/configuration.md"
BASE = {
    "node_name": "n1",
    "node_id": fixed_id(1),
    "data_dir": "data",
    "bind_addr": "127.0.0.1",
    "disable_update_check": True,
    "acl": {"tokens": {"agent_recovery": MANAGEMENT_TOKEN}},
}
# Keys that Consul Community Edition lacks, and those that make an agent use a socket or a program of the host.
LEFT_OUT = re.compile(
    r"audit|log_libraries|unknown_node_grace_period|read_replica|acl\.tokens\.initial_nodes|autopilot\.redundancy_zone_tag"
    r"|(.*\.)?(destination_)?(namespace|partition)$|service\.ports|.*local_service_ports|.*destination_port|service\.proxy\.expose\.port"
    r"|enable_syslog|enable_(local_)?script_checks|check\.(docker_container_id|os_service)"
)
# With these, an agent does not answer at the usual address, or only after it has reached a server.
NOT_STARTED = re.compile(r"client_addr|addresses\.http$|ports\.http$|auto_config\.enabled|auto_encrypt\.tls|acl\.tokens\.agent_recovery")
VALUES: dict[str, list[Json]] = {
    "boolean": [True, True, False],
    "integer": [0, 1, 2, 3, 7, 100, 9000, 70000, -1],
    "number": [0, 1, 2.5, -1],
    "duration": ["0s", "1ms", "3s", "1.5m", "9h", "1h30m", "-1s", "0", "", "5"],
    "string": ["", "a", "A", "a.b", "a b", "127.0.0.3", "127.0.0.3:9000", "::1", "0.0.0.0", "/a/", "http://a.example/"],
    "list of strings": [[], [""], ["a"], ["a", "a"], ["+a", "-b"], ["/a"], ["127.0.0.3", "127.0.0.4:9000"], ["10.0.0.0/8"], "a"],
    "map of strings": [{}, {"a": "b"}, {"A": "5s"}, {"a": ""}, {"a b": "c"}, {"consul-a": "b"}],
}
WRONG_TYPES: list[Json] = ["true", "1", 1, 1.5, True, [1]]
# What a file needs beside a key with this prefix.
CONTEXT: dict[str, Json] = {
    "service.proxy.upstreams.": {"service.proxy.upstreams.destination_name": "db", "service.proxy.upstreams.local_bind_port": 9001},
    "service.proxy.": {"service.kind": "connect-proxy", "service.port": 21000, "service.proxy.destination_service_name": "api"},
    "service.": {"service.name": "web"},
    "check.": {"check.name": "c"},
}


@cache
def keys() -> dict[str, list[Json]]:
    """The keys of the reference page, each with values of its type, its default and the words that its description quotes."""
    rows = re.findall(r"^\| `([a-z0-9_.]+)` \| ([a-z ]+) \| (.*)$", REFERENCE.read_text(), re.MULTILINE)
    found = {key: (kind, re.findall(r'`"?([\w-]+)"?`', rest)) for key, kind, rest in rows if kind in VALUES and not LEFT_OUT.match(key)}
    # An absolute path would be outside the test's directory.
    files = re.compile(r".*(_dir|_file|ca_path|socket_path|\.dir)$")
    return {
        key: ["", "a", "a/b"] if files.match(key) else VALUES[kind] + (words * 2 if kind == "string" else []) for key, (kind, words) in found.items()
    }


def hcl(value: Json) -> str:
    if not isinstance(value, dict):
        return json.dumps(value)
    lines = (f"{json.dumps(key) if ' ' in key else key} {'' if isinstance(item, dict) else '= '}{hcl(item)}\n" for key, item in value.items())
    return "{\n" + "".join(lines) + "}"


def generate(seed: int) -> Step:
    """A file with up to three settings, mostly of one block. The step's label lists their keys, and its path is the file's name."""
    r = Dice(f"agent files {seed}")
    first = r.choice(list(keys()))
    related = [key for key in keys() if re.split(r"[._]", key)[0] == re.split(r"[._]", first)[0]]
    chosen = sorted({first, *r.choices(related, k=r.one(0, 0, 1, 2))})
    settings = r.some(0.5, server=True)
    for prefix, context in CONTEXT.items():
        settings |= context if any(key.startswith(prefix) for key in chosen) else {}
    if first.startswith("check."):
        settings |= r.one({"check.ttl": "1h"}, {"check.tcp": "127.0.0.1:1", "check.interval": "1h"}, {"check.interval": "1h"})
    settings |= {key: r.choice(WRONG_TYPES if r.chance(0.08) else keys()[key]) for key in chosen}
    tree: Json = {}
    for key, value in settings.items():
        *blocks, name = key.split(".")
        node = tree
        for block in blocks:
            node = node.setdefault(block, {})
        node[name] = value
    name, text = r.one(("file.json", json.dumps(tree)), ("file.hcl", hcl(tree)[2:-1]))
    return Step(" ".join(chosen), "FILE", name, text)


def values_of(binary: Path, directory: Path, arguments: list[str]) -> Answer:
    """Starts an agent. The status is `exits` if it ends instead of answering."""
    agent, answer = Connection("n1", "127.0.0.1"), Answer("exits", None)

    def has_answered_or_ended() -> bool:
        nonlocal answer
        try:
            response = agent.send("GET", "/v1/agent/self")
        except OSError:
            agent.http.close()
            return process.poll() is not None
        config = json.loads(response.text)["DebugConfig"] if response.status == HTTPStatus.OK else None
        answer = Answer(response.status, config)
        return True

    with (directory / "log").open("w") as log:
        process = subprocess.Popen([binary, "agent", *(f"-config-file={name}" for name in arguments)], cwd=directory, stdout=log, stderr=log)
    try:
        wait_for(f"{binary} answers or ends", has_answered_or_ended)
    finally:
        process.kill()
        process.wait()
    return answer if answer.body else answer._replace(text=(directory / "log").read_text()[-300:])


def answer_of(binary: Path, file: Step) -> Answer:
    with tempfile.TemporaryDirectory() as name:
        directory, arguments = Path(name), ["base.json", file.path]
        (directory / "base.json").write_text(json.dumps(BASE))
        (directory / file.path).write_text(file.body or "")
        verdict = subprocess.run([binary, "validate", *arguments], cwd=directory, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        if verdict.returncode:
            return Answer("invalid", None, text=(verdict.stdout + verdict.stderr)[-300:])
        if any(NOT_STARTED.match(key) for key in file.label.split()):
            return Answer("valid", None)
        return values_of(binary, directory, arguments)


def compare(file: Step, praetor: Answer, consul: Answer) -> Iterator[Finding]:
    if praetor.status != consul.status:
        yield Finding(f"file with {file.label}: status {praetor.status}, Consul {consul.status}", praetor.text, consul.text, [file])
        return
    for place, ours, theirs in differences(praetor.body, consul.body):
        # Settings that only Praetor has.
        if theirs != ABSENT:
            yield Finding(f"DebugConfig: {place}", show(ours), show(theirs), [file])


def main() -> bool:
    flags = command.parse(command.parser(__doc__, range(100), with_consul=True))
    if flags.consul:
        cases = ((seed, file, answer_of(flags.consul, file)) for seed, file in zip(flags.seeds, map(generate, flags.seeds), strict=True))
    else:
        cases = ((seed, Step(*file), Answer(*answer)) for seed, file, answer in command.replay("agent-files"))
    if flags.record:
        command.record("agent-files", cases)
        return True
    report = Report("agent-files", is_replay=not flags.consul)
    for seed, file, expected in cases:
        for finding in report.add(compare(file, answer_of(flags.praetor, file), expected)):
            finding.print(f"seed {seed}", finding.steps)
    return report.conclude()


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
