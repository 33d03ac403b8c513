"""Runs a `-dev` agent on the system that this script runs on, with a key, a lock, a script check and a call through two sidecars.

It needs only Python, and uses the default ports on loopback. Its argument is the path of `praetor`.
"""

import contextlib
import json
import socket
import subprocess
import sys
from pathlib import Path

from datacenter import Json, application, ask, upstream
from deployment import TIMEOUT, answers, wait_for


def put(path: str, body: Json) -> bool:
    return bool(ask(8500, f"/v1/{path}", method="PUT", body=json.dumps(body).encode()).status == 200)


def main(praetor: Path, processes: contextlib.ExitStack) -> None:
    def start(line: str) -> subprocess.Popen[bytes]:
        process = processes.enter_context(subprocess.Popen([praetor, *line.split()]))
        processes.callback(process.kill)
        return process

    def run(line: str) -> str:
        return subprocess.check_output([praetor, *line.split()], text=True, timeout=TIMEOUT).strip()

    assert not ask(8500).status, "another agent has the default ports"
    agent = start("agent -dev -enable-script-checks -log-level warn")
    wait_for("the agent takes a write", lambda: put("kv/a", 1))
    assert run("kv get a") == "1"
    check = {"Args": [str(praetor), "version"], "Interval": "1s"}
    for name, upstreams in (("api", []), ("web", [upstream("api", 9001)])):
        sidecar = {"SidecarService": {"Proxy": {"Upstreams": upstreams, "Config": {"bind_address": "127.0.0.1"}}}}
        assert put("agent/service/register", {"Name": name, "Port": application(name), "Check": check, "Connect": sidecar})
        start(f"connect proxy -sidecar-for {name}")
    wait_for("web calls api", lambda: answers(9001, "api"))
    wait_for("the script check passes", lambda: ask(8500, "/v1/agent/health/service/name/api").status == 200)
    assert run("lock job echo held") == "held"
    assert json.loads(ask(8500, "/v1/agent/host").text)["Memory"]["total"] > 0
    with socket.create_connection(("127.0.0.1", 8500)):
        run("leave")
        agent.wait(TIMEOUT)
        start("agent -dev -log-level warn")
        wait_for("a new agent gets the port while a client has an old connection", lambda: put("kv/a", 1))


if __name__ == "__main__":
    with contextlib.ExitStack() as stack:
        main(Path(sys.argv[1]).resolve(), stack)
