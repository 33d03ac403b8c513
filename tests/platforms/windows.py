"""A Windows client agent in a datacenter of Linux servers. It runs within `tests/platforms/wine`."""

import os
import shutil
import signal
import subprocess
from pathlib import Path

import secured
import slow_link
from datacenter import ask
from deployment import TIMEOUT, Deployment, answers, isolated, wait_for
from secured import Node


def windows_path(path: Path) -> str:
    return "Z:" + str(path).replace("/", "\\")


def is_running(marker: str) -> bool:
    """Whether a process whose last argument is `marker` is running, ignoring its parent shells and `lock` commands."""
    lines = subprocess.check_output(["ps", "-eo", "args"], text=True).splitlines()
    return any(line.strip().endswith(marker) and " /C " not in line and " lock " not in line for line in lines)


def waiter(win: Node, marker: str) -> str:
    """A command that runs until it is killed."""
    return f"{windows_path(win.dir / 'praetor.exe')} watch -http-addr 127.0.0.1:8500 -type nodes rem {marker}"


def service_is(deployment: Deployment, name: str, state: str, exit_code: int = 0) -> None:
    wait_for(f"the service {name} is {state}", lambda: state in deployment.run(f"wine sc query {name}"))
    assert f"SERVICE_EXIT_CODE  : {exit_code} " in deployment.run(f"wine sc query {name}")


def create_service(win: Node, name: str, arguments: str) -> None:
    command = f"{windows_path(win.dir / 'praetor.exe')} {arguments}"
    win.deployment.run(f"wine sc create {name} binpath= '{command}' start= demand")


def refusals(win: Node) -> None:
    assert "syslog is not supported on Windows" in win.run("validate -hcl enable_syslog=true dc1/win", fails=True)
    assert "Unix socket is not supported on Windows" in win.run("members -http-addr unix://a", fails=True)
    (win.deployment.dir / "planted/checks").mkdir(parents=True)
    for path in ("planted/checks", "planted"):
        shutil.chown(win.deployment.dir / path, "nobody")
        log = win.deployment.run(f"sh -c '{win.program} agent -bind 127.0.0.1 -data-dir planted >&2'", fails=True)
        assert f"{Path(path).name} belongs to another account" in log, log
    create_service(win, "broken", "agent -config-file=missing.hcl")
    win.deployment.start("broken", "wine sc start broken")
    wait_for("the event log has the reason", lambda: "missing.hcl" in Path(os.environ["WINEPREFIX"], "events.log").read_text())
    service_is(win.deployment, "broken", "STOPPED", 1)


def scripts(win: Node) -> None:
    for code, status in enumerate(("passing", "warning", "critical")):
        (win.dir / "my check.cmd").write_text(f"@echo %~1\r\n@exit {code}\r\n")
        win.checks(f"exit-{code}", status, f"code {code}", Args=[".\\my check", f"code {code}"])
    win.checks("code-page", "passing", "größe", Args=["cmd", "/C", "echo", "größe"])
    win.api("agent/check/register", {"Name": "slow", "Interval": "20s", "Timeout": "8s", "Args": ["cmd", "/C", waiter(win, "checked")]})
    wait_for("the script has started a program", lambda: is_running("checked"))
    win.reports("slow", "critical", "Timed out")
    wait_for("that program has ended", lambda: not is_running("checked"))
    win.api("agent/check/deregister/slow", {})
    win.checks("running", "passing", 'Service "agent" is healthy', OSService="agent")
    win.checks("stopped", "critical", "is stopped", OSService="broken")
    win.checks("unknown", "warning", "cannot be queried", OSService="absent")
    win.configure(watches=[{"type": "nodes", "handler": 'echo %CONSUL_INDEX%> "watched nodes"'}])
    win.run("reload")
    watched = win.dir / "watched nodes"
    wait_for("a watch has run its handler", watched.exists)


def lock(win: Node) -> None:
    assert win.run("lock job echo %CONSUL_LOCK_HELD%") == "true"
    assert "exit status 3" in win.run("lock -child-exit-code job exit 3", fails=True)
    for end in ("lost", "killed"):
        win.spawn("lock", f"lock {end} '{waiter(win, 'locked')}'")
        wait_for("the lock's program runs", lambda: is_running("locked"))
        if end == "lost":
            win.api(f"session/destroy/{win.api('kv/lost/.lock')[0]['Session']}", {})
        else:
            win.deployment.kill("lock")
        wait_for(f"it ends when the lock is {end}", lambda: not is_running("locked"))


def proxy_service(win: Node, server: Node) -> None:
    deployment = win.deployment
    deployment.kill("win-proxy")
    win.run(f"intention create -allow win {server.name}")
    flags = f"-http-addr https://{win.address}:8501 -ca-file tls\\ca.pem -token-file ..\\management.token"
    create_service(win, "sidecar", f"connect proxy {flags} -sidecar-for win")
    deployment.run("wine sc start sidecar")
    wait_for("the sidecar serves as a service", lambda: answers(9001, server.name))
    deployment.run("wine sc stop sidecar")
    service_is(deployment, "sidecar", "STOPPED")


def restarts(win: Node, server: Node) -> None:
    deployment = win.deployment
    assert "in use by another agent" in deployment.run(f"sh -c 'cd dc1/win && {win.program} agent -config-dir=. >&2'", fails=True)
    deployment.run("wine sc stop agent")
    server.sees(win, "left")
    service_is(deployment, "agent", "STOPPED")
    # Wine turns SIGINT into Ctrl+C.
    for number, status in ((signal.SIGKILL, "failed"), (signal.SIGINT, "left")):
        win.start()
        server.sees(win, "alive")
        wait_for("its registrations are restored", lambda: "win" in win.api("agent/services"))
        deployment.processes["win"].send_signal(number)
        server.sees(win, status)
    assert deployment.processes["win"].wait(TIMEOUT) == 0


def main() -> None:
    with isolated("praetor", "praetor.exe") as deployment:
        deployment.env |= {name: value for name, value in os.environ.items() if name.startswith(("WINE", "LANG"))}
        (deployment.dir / "events.log").symlink_to(Path(os.environ["WINEPREFIX"], "events.log"))
        servers = [Node(deployment, f"s{n}", f"127.0.0.{n}", "praetor") for n in (2, 3, 4)]
        # Use 127.0.0.1: given any other loopback address, Wine binds UDP to all loopback addresses.
        win = Node(deployment, "win", "127.0.0.1", f"wine {deployment.dir}/bin/praetor.exe")
        slow_link.run(deployment, win.program)
        secured.generate(deployment, win.program, servers, [win])
        # A Windows service runs in the directory of its executable.
        shutil.copy(deployment.dir / "bin/praetor.exe", win.dir)
        win.spawn("dev", "agent -dev -serf-lan-port 7301 -dns-port 7600 -grpc-tls-port -1 -log-level info")
        wait_for("-dev takes a write", lambda: ask(8500, "/v1/kv/a", method="PUT").status == 200)
        refusals(win)
        for server in servers:
            server.start()
        win.configure()
        create_service(win, "agent", "agent -config-dir=. -log-file=logs\\ -log-rotate-bytes=2000")
        deployment.run("wine sc start agent")
        service_is(deployment, "agent", "RUNNING")
        win.reports("serfHealth", "passing")
        assert (win.dir / "data").stat().st_mode & 0o007 == 0
        for step in (secured.dns, secured.network_checks, scripts, lock, secured.commands, secured.full_disk):
            step(win)
        secured.mesh(win, servers[0])
        proxy_service(win, servers[0])
        assert len(list(win.dir.glob("logs/*.log"))) > 1
        deployment.kill(servers[2].name)
        win.sees(servers[2], "failed")
        wait_for("a write succeeds without that server", lambda: win.api("kv/after", 1))
        restarts(win, servers[0])


if __name__ == "__main__":
    main()
