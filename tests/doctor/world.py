"""A federation with ACLs, TLS, a mesh and a peer, as `praetor secure` generates it. Each agent has its own loopback address."""

from __future__ import annotations

import json
import os
import shutil
import signal
import ssl
import struct
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

PRELOADS = Path(__file__).resolve().parents[2] / "jepsen-lite/src/cluster"
ADDRESSES = {
    "s1": "127.0.1.1",
    "s2": "127.0.1.2",
    "s3": "127.0.1.3",
    "c1": "127.0.1.4",
    "c2": "127.0.1.5",
    "g1": "127.0.1.9",
    "t1": "127.0.2.1",
    "g2": "127.0.2.9",
    "peer": "127.0.3.1",
    "extra": "127.0.1.20",
}
SERVERS = ["s1", "s2", "s3"]
RECOVERY = "b0000000-0000-4000-8000-00000000000b"
# The data directories that are small file systems.
DISKS = {"s3": "640m", "c2": "32m"}
WAIT_S = 150


def wait_for(what: str, attempt: Callable[[], Any]) -> Any:
    """Returns the first true result of `attempt`."""
    deadline, error = time.monotonic() + WAIT_S, None
    while time.monotonic() < deadline:
        try:
            if result := attempt():
                return result
        except (OSError, AssertionError) as failed:
            error = failed
        time.sleep(0.5)
    raise RuntimeError(f"no {what}: {error}")


class World:
    def __init__(self, praetor: Path, root: Path) -> None:
        self.root = root
        # The CA files of agents outside the federation.
        self.trusted: dict[str, Path] = {}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        (root / "praetor").symlink_to(praetor)
        self.env = {"PATH": f"{root}:{os.environ['PATH']}", "PRAETOR_PROXY_STATE_DIR": "off"}
        for name in ("clock", "syncs"):
            self.run("cc", "-shared", "-fPIC", "-o", f"{name}.so", str(PRELOADS / f"{name}.c"))
        self.run("praetor", "secure", *self.named("-server", *SERVERS), *self.named("-client", "c1", "c2"), "dc1")
        self.token = (root / "dc1/management.token").read_text().strip()
        self.tls = ssl.create_default_context(cafile=root / "dc1/ca.pem")
        gateways = "connect { enabled = true enable_mesh_gateway_wan_federation = true }"
        for name in [*SERVERS, "c1", "c2"]:
            self.start(name, gateways if name in SERVERS else "")
        wait_for("CA", lambda: self.api("c1", "GET", "connect/ca/roots")["Roots"])
        self.run("praetor", "secure", *self.named("-add-gateway", "g1"), "dc1")
        secondary = ["-primary", "dc1", "-dc", "dc2", "-replicate", "shared/"]
        self.run("praetor", "secure", *secondary, *self.named("-server", "t1"), *self.named("-add-gateway", "g2"), "dc2")
        for name in ("g1", "t1", "g2"):
            self.start(name)
        self.start_peer()
        for name in ("g1", "g2"):
            self.start_gateway(name)
        self.api("s1", "PUT", "config", {"Kind": "proxy-defaults", "Config": {"protocol": "http"}})
        for name in ("c1", "c2"):
            self.start_sidecar(name)
        wait_for("replica", lambda: self.api("t1", "PUT", "kv-replication/prefix/shared/"))
        token = self.api("s1", "POST", "peering/token", {"PeerName": "partner"})["PeeringToken"]
        wait_for("peering", lambda: self.api("peer", "POST", "peering/establish", {"PeerName": "dc1", "PeeringToken": token}) is not None)

    @staticmethod
    def named(flag: str, *names: str) -> list[str]:
        return [f"{flag}={name}={ADDRESSES[name]}" for name in names]

    def run(self, *command: str, env: dict[str, str] | None = None, cwd: Path | None = None) -> str:
        done = subprocess.run(command, cwd=cwd or self.root, env=self.env | (env or {}), capture_output=True, text=True, check=False)
        assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
        return done.stdout

    def directory(self, name: str) -> Path:
        return self.root / ("dc2" if name in ("t1", "g2") else "dc1") / name

    def control(self, name: str, kind: str, value: int) -> dict[str, str]:
        """Shifts a process's clock by nanoseconds, or delays its syncs by milliseconds. Returns the environment that enables this."""
        path = self.root / f"{name}.{kind}"
        with path.open("r+b" if path.exists() else "wb") as file:
            file.write(struct.pack("=qQ", value, 0))
        return {f"JEPSEN_{kind.upper()}": str(path), "LD_PRELOAD": f"{self.root}/clock.so:{self.root}/syncs.so"}

    def spawn(self, name: str, command: list[str], directory: Path, env: dict[str, str] | None = None) -> None:
        with (self.root / f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen(command, cwd=directory, env=self.env | (env or {}), stdout=log, stderr=log)

    def start(self, name: str, settings: str = "") -> None:
        directory = self.directory(name)
        if not (directory / "test.hcl").exists():
            common = f'acl {{ tokens {{ agent_recovery = "{RECOVERY}" }} }}\nretry_interval = "1s"'
            (directory / "test.hcl").write_text(f'{common}\ntelemetry {{ prometheus_retention_time = "60s" disable_hostname = true }}\n{settings}')
            if name in DISKS:
                (directory / "data").mkdir()
                self.run("mount", "-t", "tmpfs", "-o", f"size={DISKS[name]}", "tmpfs", str(directory / "data"))
        self.spawn(name, ["praetor", "agent", "-config-dir=."], directory, self.control(name, "clock", 0) | self.control(name, "syncs", 0))

    def start_twin(self) -> None:
        """Starts `extra` as the only server of another cluster with the datacenter name, CA, gossip key and management token of dc1."""
        directory, address = self.root / "twin", ADDRESSES["extra"]
        directory.mkdir()
        self.run("praetor", "tls", "cert", "create", "-server", f"-additional-ipaddress={address}", "-ca=../dc1/ca.pem", "-key=../dc1/ca-key.pem", cwd=directory)
        files = {"ca_file": "../dc1/ca.pem", "cert_file": "dc1-server-consul-0.pem", "key_file": "dc1-server-consul-0-key.pem"}
        settings = {
            "encrypt": json.loads((self.root / "dc1/datacenter.json").read_text())["gossip_key"],
            "ports": {"https": 8501},
            "tls": {"defaults": files},
            "acl": {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": self.token}},
        }
        (directory / "agent.json").write_text(json.dumps(settings))
        flags = ["-server", "-bootstrap", "-node=extra", "-data-dir=data", f"-bind={address}", f"-client={address}"]
        self.spawn("twin", ["praetor", "agent", "-config-file=agent.json", *flags], directory)
        wait_for("CA of the twin", lambda: self.api("extra", "GET", "connect/ca/roots")["Roots"])

    def remove_twin(self) -> None:
        self.stop("twin")
        shutil.rmtree(self.root / "twin")

    def snapshot(self, name: str, action: str, file: str) -> None:
        self.run("praetor", "snapshot", action, *self.flags(name), f"-token={self.token}", file)

    def start_peer(self) -> None:
        address = ADDRESSES["peer"]
        flags = ["-server", "-bootstrap", "-node=peer", "-datacenter=far", "-data-dir=peer", f"-bind={address}", f"-client={address}"]
        self.spawn("peer", ["praetor", "agent", *flags], self.root)

    def start_gateway(self, name: str) -> None:
        token = (self.directory(name) / "gateway.token").read_text().strip()
        wait_for(f"token on {name}", lambda: self.api(name, "GET", "agent/self", token=token))
        self.spawn(f"{name}-gateway", ["./gateway.sh"], self.directory(name))

    def start_sidecar(self, name: str) -> None:
        service = f"app-{name}"
        self.sidecar_token = self.api("s1", "PUT", "acl/token", {"ServiceIdentities": [{"ServiceName": service}]})
        sidecar = {"Port": 21000 + int(name[1]), "Checks": [{"TCP": f"{ADDRESSES[name]}:{21000 + int(name[1])}", "Interval": "1s"}]}
        wait_for("registration", lambda: self.api(name, "PUT", "agent/service/register", {"Name": service, "Port": 80, "Connect": {"SidecarService": sidecar}}) is None)
        flags = [*self.flags(name), f"-token={self.sidecar_token['SecretID']}", f"-sidecar-for={service}"]
        self.spawn(f"{name}-sidecar", ["praetor", "connect", "proxy", *flags], self.root)

    def stop(self, name: str, how: signal.Signals = signal.SIGKILL) -> None:
        self.processes[name].send_signal(how)
        self.processes.pop(name).wait()

    def flags(self, name: str) -> list[str]:
        return [f"-http-addr=https://{ADDRESSES[name]}:8501", f"-ca-file={self.trusted.get(name, self.root / 'dc1/ca.pem')}"]

    def api(self, name: str, method: str, path: str, body: Any = None, token: str | None = None) -> Any:
        base = f"http://{ADDRESSES[name]}:8500" if name == "peer" else f"https://{ADDRESSES[name]}:8501"
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"{base}/v1/{path}", data, {"X-Consul-Token": self.token if token is None else token}, method=method)
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls))
        try:
            with opener.open(request, timeout=15) as answer:
                text = answer.read().decode()
                return text if "format=prometheus" in path else json.loads(text or "null")
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{method} {path} on {name}: {error.code} {error.read().decode()}") from None

    def doctor(self, name: str, token: str | None = None) -> dict[str, Any]:
        """Runs the command, and checks its exit status and that it has a report, which it waits for less than 10 s."""
        command = ["praetor", "doctor", *self.flags(name), f"-token={self.token if token is None else token}", "-format=json"]
        done = subprocess.run(command, env=self.env, capture_output=True, text=True, check=False)
        if "deadline" in done.stderr or "timed out" in done.stderr:
            raise RuntimeError(done.stderr)
        assert done.stdout, done.stderr
        report: dict[str, Any] = json.loads(done.stdout)
        assert done.returncode == ["passing", "warning", "critical", "unknown"].index(report["Status"])
        return report

    def block(self, *rules: str) -> None:
        """Drops the packets that match a rule of nftables. Without rules, drops none."""
        drops = "".join(f"{rule} drop; " for rule in rules)
        self.run("nft", f"flush ruleset; table inet faults {{ chain input {{ type filter hook input priority 0; {drops}}}; }}")
