"""A datacenter of Consul and one of Praetor with the same name, ACLs and TLS. Each host has its own loopback address."""

import json
import os
import re
import shutil
import signal
import subprocess
import textwrap
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

REPOSITORY = Path(__file__).resolve().parents[2]
GUIDE = (REPOSITORY / "docs/how-to/migration-bridge.md").read_text()
STEPS = {name: textwrap.dedent(text) for name, text in re.findall(r"```sh (\S+)\n(.*?) *```", GUIDE, re.DOTALL)}
ADDRESSES = {"old": "127.0.1.1", "old2": "127.0.1.2", "old3": "127.0.1.3", "new": "127.0.2.1", "web": "127.0.3.1", "db": "127.0.3.2"}
ROOT = "a0000000-0000-4000-8000-00000000000a"
WAIT_S = int(os.environ.get("PRAETOR_TEST_TIMEOUT", "120"))


def wait_for(what: str, attempt: Callable[[], Any], pause: float = 0.1) -> Any:
    """Returns the first true result of `attempt`."""
    deadline, error = time.monotonic() + WAIT_S, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except (OSError, AssertionError) as failed:
            error = failed
        time.sleep(pause)
    raise RuntimeError(f"no {what}: {error}")


def during_reload(directory: Path, command: Callable[[], object], meanwhile: Callable[[], object]) -> None:
    """Runs a command that reloads the agent of a configuration directory. A named pipe there holds up that reload for `meanwhile`."""
    pipe = directory / "zz-pipe.hcl"
    os.mkfifo(pipe)
    with ThreadPoolExecutor(1) as pool:
        done = pool.submit(command)

        def open_once_read() -> int:
            assert not done.done(), done.exception() or f"{directory} was not read"
            return os.open(pipe, os.O_WRONLY | os.O_NONBLOCK)

        descriptor = wait_for("the reload", open_once_read)
        meanwhile()
        pipe.unlink()
        os.close(descriptor)
        done.result()


def request(host: str, method: str, path: str, body: object = None, token: str = ROOT) -> tuple[int, str]:
    data = None if body is None else json.dumps(body).encode()
    asked = urllib.request.Request(f"http://{ADDRESSES[host]}:8500/v1/{path}", data, {"X-Consul-Token": token}, method=method)
    try:
        with urllib.request.urlopen(asked, timeout=30) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def api(host: str, method: str, path: str, body: object = None) -> Any:
    status, text = request(host, method, path, body)
    assert status == 200, f"{host}: {method} {path}: {status} {text}"
    return json.loads(text or "null")


class Pair:
    def __init__(self, praetor: Path, consul: Path, root: Path, nodes: int) -> None:
        self.root, self.connections = root, 2 * nodes + 200
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        # A link named `consul` would make Praetor report as Consul.
        for name, program in [("praetor", praetor), ("consul", consul)]:
            (root / name).write_text(f'#!/bin/sh\nexec "{program}" "$@"\n')
            (root / name).chmod(0o755)
        (root / "systemctl").symlink_to("/bin/true")
        (root / "praetor.token").write_text(ROOT)
        self.env = {
            "PATH": f"{root}:{os.environ['PATH']}",
            "OLD": f"https://{ADDRESSES['old']}:8501",
            "NEW": f"https://{ADDRESSES['new']}:8501",
            "CONSUL_CACERT": str(root / "consul-agent-ca.pem"),
            "CONSUL_HTTP_TOKEN": ROOT,
            "PRAETOR_PROXY_STATE_DIR": "off",
        }
        self.shell("praetor tls ca create")
        self.shell(f"praetor tls cert create -server -additional-ipaddress={ADDRESSES['old']} -additional-ipaddress={ADDRESSES['new']}")

    def shell(self, script: str) -> str:
        done = subprocess.run(["bash", "-ec", script], cwd=self.root, env=self.env, capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{script}: {done.stdout}{done.stderr}"
        return done.stdout

    def step(self, name: str) -> str:
        """Runs a block of the guide."""
        return self.shell(STEPS[name].replace("/etc/praetor.d", ".").replace("/etc/consul.d", "old.d"))

    def spawn(self, name: str, script: str) -> None:
        with (self.root / f"{name}.log").open("wb") as log:
            self.processes[name] = subprocess.Popen(["bash", "-ec", script], cwd=self.root, env=self.env, stdout=log, stderr=log)

    def log(self, name: str) -> str:
        return (self.root / f"{name}.log").read_text(errors="replace")

    def stop(self, name: str, how: signal.Signals = signal.SIGKILL) -> None:
        process = self.processes.pop(name)
        process.send_signal(how)
        process.wait()

    def configure(self, host: str, cluster: str, **tokens: str) -> None:
        settings: dict[str, object] = {
            "node_name": host,
            "data_dir": f"{host}.data",
            "bind_addr": ADDRESSES[host],
            "client_addr": ADDRESSES[host],
            "retry_join": [ADDRESSES[cluster]],
            "retry_interval": "1s",
            "disable_coordinates": True,
            "disable_update_check": True,
            "encrypt": {"old": "A", "new": "B"}[cluster] * 42 + "A=",
            "limits": {"http_max_conns_per_client": self.connections},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": ROOT, "agent": ROOT, "dns": ROOT, **tokens}},
        }
        if host.startswith(cluster):
            settings |= {"server": True, "performance": {"raft_multiplier": 2}, "autopilot": {"server_stabilization_time": "1s"}}
        if host == cluster:
            files = {"ca_file": "consul-agent-ca.pem", "cert_file": "dc1-server-consul-0.pem", "key_file": "dc1-server-consul-0-key.pem"}
            settings |= {"bootstrap_expect": 1, "ports": {"https": 8501}, "tls": {"https": files}}
        (self.root / f"{host}.json").write_text(json.dumps(settings))

    def start(self, host: str, cluster: str) -> None:
        """Starts an agent without data in the cluster `old` or `new`."""
        shutil.rmtree(self.root / f"{host}.data", ignore_errors=True)
        self.configure(host, cluster)
        self.resume(host, cluster)

    def resume(self, host: str, cluster: str) -> None:
        (self.root / f"{host}.d").mkdir(exist_ok=True)
        self.spawn(host, f"exec {'consul' if cluster == 'old' else 'praetor'} agent -config-file={host}.json -config-dir={host}.d")
        wait_for(f"CA on {host}", lambda: api(host, "GET", "connect/ca/roots")["Roots"] and api(host, "GET", "acl/token/self"))

    def start_bridge(self, name: str) -> None:
        """Starts it as its systemd unit does."""
        unit = (REPOSITORY / "packaging/praetor-bridge.service").read_text()
        (command,) = re.findall(r"^ExecStart=/usr/bin/(.*)", unit, re.MULTILINE)
        self.spawn(name, f"unset CONSUL_HTTP_TOKEN CONSUL_CACERT; set -a; . ./bridge.env; exec {command}")

    def state(self, bridge: str) -> str:
        states = re.findall(r"^(?:Current|Standing by|Not current|Not bridging).*", self.log(bridge), re.MULTILINE)
        return str(states[-1]) if states else ""

    def wait_current(self, bridge: str) -> None:
        def is_current() -> bool:
            assert self.state(bridge) == "Current", self.state(bridge)
            return True

        wait_for(f"current {bridge}", is_current)
