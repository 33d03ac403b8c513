"""Support for scenarios: a cluster, a Helm release in it, the release's HTTP API, and polling."""

import base64
import contextlib
import functools
import http.client
import json
import os
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parents[2]
CHART = ROOT / "packaging/chart"
EXAMPLES = ROOT / "configs/kubernetes"
LAB = Path(__file__).resolve().with_name("lab")

# The application image of the examples: sh, httpd, wget, nc, nslookup.
APP_IMAGE = "busybox:1.35"

# The deadline of every wait, in seconds.
TIMEOUT = int(os.environ.get("PRAETOR_TEST_TIMEOUT", "120"))

type Json = Any


class Failure(Exception):
    """A command or request failed, or an expectation was not met."""


def expect(condition: object, message: str) -> None:
    """Fails with `message` unless the condition holds."""
    if not condition:
        raise Failure(message)


def until[T](what: str, probe: Callable[[], T | None], timeout: float = TIMEOUT) -> T:
    """Polls `probe` until it returns a true value, and returns that. A `Failure` or connection error means "not yet"."""
    deadline = time.monotonic() + timeout
    pause = 0.1
    while True:
        try:
            if found := probe():
                return found
            last = repr(found)
        except (Failure, OSError, http.client.HTTPException) as error:
            last = str(error)
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {timeout:.0f} s waiting until {what}; last result: {last}")
        time.sleep(pause)
        pause = min(pause * 1.5, 1.0)


def execute(
    command: Sequence[str | Path], env: Mapping[str, str], stdin: str = "", check: bool = True, directory: Path | None = None
) -> subprocess.CompletedProcess[str]:
    """Runs a command to completion and captures its output."""
    done = subprocess.run(
        command, env=env, cwd=directory, input=stdin, capture_output=True, text=True, check=False, timeout=4 * TIMEOUT
    )
    if check and done.returncode != 0:
        raise Failure(f"{' '.join(map(str, command))} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
    return done


@dataclass(frozen=True)
class Response:
    """An HTTP response."""

    status: int
    text: str


def request(
    host: str,
    port: int,
    path: str = "/",
    *,
    method: str = "GET",
    body: str | None = None,
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
    server_name: str = "localhost",
    timeout: float = 30,
) -> Response:
    """Sends one HTTP request from the host, which reaches pod IPs, cluster IPs and node ports directly."""
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=timeout)) as connection:
        connection.sock = socket.create_connection((host, port), timeout=min(timeout, 5))
        connection.sock.settimeout(timeout)
        if tls:
            connection.sock = tls.wrap_socket(connection.sock, server_hostname=server_name)
        connection.request(method, path, body, dict(headers or {}))
        response = connection.getresponse()
        return Response(response.status, response.read().decode(errors="replace"))


def answers(host: str, port: int, text: str) -> None:
    """Waits until `GET /` returns `text`."""

    def probe() -> bool:
        response = request(host, port)
        expect(response.text.strip() == text, str(response))
        return True

    until(f"{host}:{port} answers {text!r}", probe)


@dataclass(frozen=True)
class Api:
    """A client of one agent's HTTP API."""

    host: str
    port: int
    token: str = ""
    tls: ssl.SSLContext | None = None
    timeout: float = 30

    def raw(self, method: str, path: str, body: Json = None) -> Response:
        """Sends a request and returns the response whatever its status."""
        headers = {"X-Consul-Token": self.token} if self.token else {}
        text = None if body is None else json.dumps(body)
        return request(self.host, self.port, path, method=method, body=text, headers=headers, tls=self.tls, timeout=self.timeout)

    def call(self, method: str, path: str, body: Json = None) -> Json:
        """Returns the decoded response, or `None` for a GET of something that does not exist."""
        response = self.raw(method, path, body)
        if response.status == 404 and method == "GET":
            return None
        expect(response.status == 200, f"{method} {path}: {response.status} {response.text}")
        return json.loads(response.text or "null")

    def get(self, path: str) -> Json:
        """Sends a GET and returns the decoded response, or `None` for a 404."""
        return self.call("GET", path)

    def put(self, path: str, body: Json = None) -> Json:
        """Sends a PUT and returns the decoded response."""
        return self.call("PUT", path, body)

    def delete(self, path: str) -> Json:
        """Sends a DELETE and returns the decoded response."""
        return self.call("DELETE", path)


@dataclass(frozen=True)
class Programs:
    """The binaries under test."""

    praetor: Path
    praetor_k8s: Path
    envoy: Path | None


def clean_environment() -> dict[str, str]:
    """The environment without anything that points a client at another cluster, agent or proxy."""
    return {
        name: value
        for name, value in os.environ.items()
        if not name.startswith(("KUBE", "HELM_", "CONSUL_")) and not name.lower().endswith("_proxy")
    }


class Cluster:
    """A running test cluster (a "lab")."""

    def __init__(self, directory: Path, programs: Programs, scratch: Path) -> None:
        self.programs = programs
        self.scratch = scratch
        # The image archives that this process has imported.
        self.archives: list[Path] = []
        self.env = clean_environment() | {"K8S_LAB": str(directory), "KUBECACHEDIR": str(scratch / "kubectl")}
        script = 'eval "$("$0" env)"; printf "%s\\n" "$KUBECONFIG" "$PATH" "$LAB_HOST" "$LAB_NODE"'
        # Pods reach this machine at the address `host`; this machine reaches NodePorts at the address `node`.
        kubeconfig, path, self.host, self.node = execute(["sh", "-c", script, LAB], self.env).stdout.splitlines()
        self.env |= {"KUBECONFIG": kubeconfig, "PATH": path}

    def run(self, *command: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs a command on the host, with this cluster's KUBECONFIG and with kubectl and helm on the PATH."""
        return execute(command, self.env, stdin, check)

    def kubectl(self, *args: str | Path, stdin: str = "") -> str:
        """Runs kubectl and returns its output."""
        return self.run("kubectl", *args, stdin=stdin).stdout

    def apply(self, namespace: str, *manifests: str | Path | Mapping[str, Json]) -> None:
        """Applies YAML texts, files or objects."""
        texts = [m.read_text() if isinstance(m, Path) else m if isinstance(m, str) else json.dumps(m) for m in manifests]
        # The leading `---` makes kubectl parse the input as YAML even if the first document is JSON.
        self.kubectl("apply", "-n", namespace, "-f", "-", stdin="".join(f"---\n{text}\n" for text in texts))

    def get(self, namespace: str, kind: str, name: str) -> Json:
        """Fetches a Kubernetes object; `None` if it does not exist."""
        return json.loads(self.kubectl("get", "-n", namespace, kind, name, "-o", "json", "--ignore-not-found") or "null")

    def items(self, namespace: str, kind: str, selector: str = "") -> list[Json]:
        """The objects that match a label selector."""
        return list(json.loads(self.kubectl("get", "-n", namespace, kind, "-l", selector, "-o", "json"))["items"])

    def secret(self, namespace: str, name: str, key: str) -> str:
        """One key of a Secret; empty if the Secret does not exist."""
        secret = self.get(namespace, "secret", name)
        return base64.b64decode(secret["data"][key]).decode() if secret else ""

    def wait(self, namespace: str, target: str, condition: str = "condition=Ready") -> None:
        """`kubectl wait --for=CONDITION KIND/NAME`."""
        self.kubectl("wait", "-n", namespace, target, f"--for={condition}", f"--timeout={TIMEOUT}s")

    def rollout(self, namespace: str, *targets: str) -> None:
        """Waits until Deployments, StatefulSets or DaemonSets (`KIND/NAME`) are rolled out."""
        for target in targets:
            self.kubectl("rollout", "status", "-n", namespace, target, f"--timeout={TIMEOUT}s")

    def exec(self, namespace: str, target: str, container: str, script: str) -> str:
        """Runs a shell script in a container of a pod or `deployment/NAME`, and returns its output."""
        return self.kubectl("exec", "-n", namespace, target, "-c", container, "--", "sh", "-c", script)

    @contextlib.contextmanager
    def namespace(self, name: str, labels: Mapping[str, str] | None = None) -> Iterator[str]:
        """A new namespace. It is deleted afterwards, except after a failure, so that its pods can be inspected."""
        self.kubectl("delete", "namespace", name, "--ignore-not-found", f"--timeout={TIMEOUT}s")
        self.apply(name, {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": dict(labels or {})}})
        self.wait(name, "serviceaccount/default", "create")
        yield name
        self.kubectl("delete", "namespace", name, "--wait=false")

    def describe(self) -> str:
        """Pod states, warnings and log tails, for a failure report."""

        def show(*args: str) -> str:
            done = self.run("kubectl", *args, "--request-timeout=20s", check=False)
            return f"--- kubectl {' '.join(args)}\n{done.stdout}{done.stderr}"

        parts = [
            show("get", "pods", "-A", "-o", "wide"),
            show("get", "jobs,persistentvolumeclaims,persistentvolumes", "-A"),
            show("get", "events", "-A", "--field-selector=type=Warning", "--sort-by=.lastTimestamp"),
        ]
        columns = "custom-columns=:.metadata.namespace,:.metadata.name"
        for line in self.run("kubectl", "get", "pods", "-A", "--no-headers", "-o", columns, check=False).stdout.splitlines():
            namespace, pod = line.split()
            parts.append(show("logs", "-n", namespace, pod, "--all-containers", "--prefix", "--ignore-errors", "--tail=25"))
        return "\n".join(parts)


class Release:
    """An installed release of the chart."""

    def __init__(self, cluster: Cluster, namespace: str = "consul", name: str = "consul") -> None:
        self.cluster = cluster
        self.namespace = namespace
        self.name = name

    def create_secret(self, name: str, key: str, value: str) -> None:
        """Creates a Secret that the chart's values refer to, and the release's namespace if needed."""
        self.cluster.apply(
            self.namespace,
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": self.namespace}},
            {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": {key: value}},
        )

    def value_flags(self, values: Path, *overrides: Path | Mapping[str, Json]) -> list[str]:
        """Helm's flags for a values file and overrides."""
        files = [values]
        for number, override in enumerate(overrides):
            if isinstance(override, Path):
                files.append(override)
                continue
            files.append(self.cluster.scratch / f"values-{number}.json")
            files[-1].write_text(json.dumps(override))
        return [f"--values={file}" for file in files]

    def install(self, values: Path, *overrides: Path | Mapping[str, Json], chart: Path = CHART) -> None:
        """Installs or upgrades the release from a values file, and waits until it is ready."""
        self.cluster.run(
            *("helm", "upgrade", "--install", self.name, chart, "-n", self.namespace, "--create-namespace"),
            *("--wait", "--wait-for-jobs", f"--timeout={TIMEOUT}s", *self.value_flags(values, *overrides)),
        )
        self.reconnect()

    def helm(self, command: str, *args: str) -> None:
        """Runs a Helm command on the release, and waits for its effect."""
        self.cluster.run("helm", command, self.name, *args, "-n", self.namespace, "--wait", f"--timeout={TIMEOUT}s")
        self.reconnect()

    def uninstall(self) -> None:
        """Uninstalls the release and deletes its CRDs. A leftover finalizer would block the deletion."""
        self.helm("uninstall")
        self.cluster.kubectl("delete", "customresourcedefinitions", "-l", f"release={self.name}", f"--timeout={TIMEOUT}s")

    @functools.cached_property
    def config(self) -> Json:
        """The `config.json` that the chart renders for the release's components."""
        maps = self.cluster.items(self.namespace, "configmaps", f"release={self.name}")
        return next(json.loads(m["data"]["config.json"]) for m in maps if '"fullName"' in m["data"].get("config.json", ""))

    @property
    def full_name(self) -> str:
        """The prefix of the release's object names."""
        return str(self.config["fullName"])

    def server(self, number: int, token: str = "") -> Api:
        """The API of one server pod at its current address. The token defaults to the bootstrap token."""
        pod = self.cluster.get(self.namespace, "pod", f"{self.full_name}-server-{number}")
        expect(pod and pod["status"].get("podIP"), f"server {number} has no address")
        token = token or self.cluster.secret(self.namespace, f"{self.full_name}-bootstrap-acl-token", "token")
        given = self.config["values"]["global"]["tls"]["caCert"]
        ca = self.cluster.secret(self.namespace, given.get("secretName") or f"{self.full_name}-ca-cert", given.get("secretKey") or "tls.crt")
        # The Secret stays when TLS is turned off.
        ca = ca if self.config["servers"]["tls"] else ""
        return Api(pod["status"]["podIP"], 8501 if ca else 8500, token, ssl.create_default_context(cadata=ca) if ca else None)

    @functools.cached_property
    def api(self) -> Api:
        """The API of the first server. Call `reconnect` after replacing its pod."""
        return self.server(0)

    def reconnect(self) -> None:
        """Forgets the cached server address and configuration."""
        for name in ("api", "config"):
            self.__dict__.pop(name, None)

    def consul_namespace(self, namespace: str) -> str:
        """The Consul namespace of a Kubernetes namespace."""
        mapping = self.config.get("namespaces", "off")
        if mapping == "off":
            return "default"
        return str(mapping["single"] if "single" in mapping else mapping["mirror"]["prefix"] + namespace)

    def cli(self, *args: str | Path, stdin: str = "", check: bool = True) -> subprocess.CompletedProcess[str]:
        """Runs `praetor-k8s` on the host against this cluster."""
        return self.cluster.run(self.cluster.programs.praetor_k8s, *args, stdin=stdin, check=check)


@dataclass(frozen=True)
class Scenario:
    """A test that runs against the release of `configs/kubernetes/mesh/values.yaml`."""

    name: str
    run: Callable[[Release], None]
    slow: bool


SCENARIOS: list[Scenario] = []


def scenario(function: Callable[[Release], None]) -> Callable[[Release], None]:
    """Registers a quick scenario. Quick scenarios of different modules run concurrently, so they must not disturb the release."""
    SCENARIOS.append(Scenario(f"{function.__module__}.{function.__name__}", function, slow=False))
    return function


def slow_scenario(function: Callable[[Release], None]) -> Callable[[Release], None]:
    """Registers a scenario that runs alone, and not with `--quick`. It may restart components if it restores them."""
    SCENARIOS.append(Scenario(f"{function.__module__}.{function.__name__}", function, slow=True))
    return function


@contextlib.contextmanager
def step(name: str) -> Iterator[None]:
    """Reports the outcome and duration of a part of a test."""
    began = time.monotonic()
    try:
        yield
    except Exception:
        print(f"FAILED {name}\n", end="", flush=True)
        raise
    print(f"ok {name} ({time.monotonic() - began:.1f} s)\n", end="", flush=True)
