"""The hosts of the migration rehearsal, and the commands of the guide that run on them."""

import json
import re
import shlex
import textwrap
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

from datacenter import PATIENCE, Answer, Json
from peer_cluster import Network, until

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from deployment import Deployment

GUIDE = Path(__file__).resolve().parents[2] / "docs/how-to/from-consul.md"
STEPS = {name: textwrap.dedent(text) for name, text in re.findall(r"```sh (\S+)\n(.*?) *```", GUIDE.read_text(), re.DOTALL)}
"""The migration guide's code blocks, keyed by the label that follows `sh` on the opening fence."""

# Stand-ins for systemd and the packages' users. An agent holds a lock on its PID file until it exits.
FUNCTIONS = r"""
chown() { :; }
systemctl() {
  if [ "$1" = enable ]; then
    (flock 9; echo $BASHPID >"$3.pid"; exec env -i PATH="$PATH" "$3" agent -config-dir="etc/$3.d") 9>>"$3.pid" >>"$PWD-$3.log" 2>&1 &
  else
    kill "$(cat "$3.pid")"
    flock "$3.pid" true
  fi
}
"""


def on_all(hosts: Iterable[Host], action: Callable[[Host], object]) -> None:
    """Runs an action on several hosts concurrently."""
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(action, hosts))


class Host(Network):
    """A machine with its own address, default ports and root directory. `env` is the operator's environment."""

    def __init__(self, d: Deployment, role: str, number: int, env: dict[str, str]) -> None:
        super().__init__(d, f"{role}-{number}", f"192.0.2.{number}")
        self.role, self.env = role, env
        self.root = d.dir / self.name
        for directory in ("etc/consul.d", "etc/praetor.d", "var/lib"):
            (self.root / directory).mkdir(parents=True)

    def configure(self, name: str, text: str) -> None:
        """Writes one of Consul's configuration files."""
        (self.root / f"etc/consul.d/{name}.hcl").write_text(textwrap.dedent(text))

    def command(self, script: str) -> str:
        rooted = re.sub(r'(?<=[ ">])/(etc|opt|var)/', rf"{self.root}/\1/", script)
        return shlex.join(["bash", "-ec", f"cd {self.root}; . ../functions.sh\n{rooted}"])

    def run(self, script: str, **env: str) -> str:
        """Runs shell commands, which must all succeed."""
        with self.inside():
            return self.d.run(self.command(script), self.env | env)

    def step(self, name: str, **env: str) -> str:
        """Runs the migration guide's code block with this name."""
        return self.run(STEPS[name], **env)

    def step_when_possible(self, name: str, **env: str) -> None:
        """Retries a code block of the migration guide until it succeeds, for steps where the guide says to wait."""

        def failure() -> str:
            try:
                self.step(name, **env)
            except AssertionError as error:
                return str(error)
            return ""

        until(f"{self.name}: {name}", failure, lambda text: not text)

    def start(self, name: str, command: str, **env: str) -> None:
        """Starts a daemon."""
        with self.inside():
            self.d.start(f"{self.name}-{name}", self.command(f"exec {command}"), self.env | env)

    def kill(self, name: str) -> None:
        self.d.kill(f"{self.name}-{name}")

    def request(self, method: str, path: str, body: Json = None, timeout: float = PATIENCE, token: str = "") -> Answer:
        """A request to the local agent, by default with the management token."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        headers = {"X-Consul-Token": token or self.env["CONSUL_HTTP_TOKEN"]}
        return self.ask(8500, f"/v1/{path}", method=method, body=data, headers=headers, timeout=timeout)

    def api(self, method: str, path: str, body: Json = None) -> Json:
        """Sends a request to the local agent, asserts status 200 and returns the decoded body."""
        answer = self.request(method, path, body)
        assert answer.status == 200, f"{self.name}: {method} {path}: {answer.status} {answer.text}"
        return json.loads(answer.text or "null")

    def shows(self, path: str, part: str) -> None:
        """Waits until a response contains a text."""
        until(f"{self.name}: {path} has {part}", lambda: self.request("GET", path), lambda a: a.status == 200 and part in a.text)

    def envoy_shows(self, path: str, part: str) -> None:
        """Waits until a page of Envoy's admin interface contains a text."""
        until(f"{self.name}: Envoy's {path} has {part}", lambda: self.ask(19000, path).text, lambda text: part in text)

    def envoy(self, program: str, flags: str, token: str) -> None:
        """Starts this host's proxy."""
        command = f"{program} connect envoy -ignore-envoy-compatibility {flags} -- --concurrency 1 --log-level warning"
        self.start("envoy", command, CONSUL_HTTP_TOKEN=token, CONSUL_GRPC_ADDR="127.0.0.1:8502", CONSUL_CACERT="")
        self.envoy_shows("/ready", "LIVE")
