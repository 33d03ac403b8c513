"""The page on operating a release, followed as it is written, with a running mesh application and acknowledged writes."""

import base64
import collections
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import json
import re
import shlex
import tempfile
import textwrap
import threading
from collections.abc import Iterator
from pathlib import Path

from harness import (
    APP_IMAGE,
    EXAMPLES,
    ROOT,
    TIMEOUT,
    Api,
    Cluster,
    Failure,
    Json,
    Release,
    expect,
    step,
    until,
)

PAGE = ROOT / "docs/how-to/kubernetes-operations.md"
FILES = EXAMPLES / "restart"
APPS = (FILES / "api.yaml", FILES / "client.yaml")
PLAIN = {"global": {"tls": {"enabled": False}, "acls": {"manageSystemACLs": False}, "gossipEncryption": {"autoGenerate": False}}}

CALL = "timeout 10 wget -qO- http://api-v1:9091 2>&1"
# The results are on the node, because the page recreates the pods.
LOAD = f"""
trap 'stop=1' TERM
until [ "$stop" ]; do result=$({CALL}) || result="$(date +%T) $HOSTNAME: $result"; echo $result >>/results/load; sleep 0.1; done
"""
CLIENT = {
    "containers": [
        {"name": "client", "image": APP_IMAGE, "command": ["sh", "-c", LOAD], "volumeMounts": [{"name": "results", "mountPath": "/results"}]}
    ],
    "volumes": [{"name": "results", "hostPath": {"path": "/tmp/operations", "type": "DirectoryOrCreate"}}],
}


class Page:
    """The page's named `sh` blocks, and a directory in which they run."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.scripts: dict[str, str] = {}
        self.sections: dict[str, list[str]] = {}
        for section in PAGE.read_text().split("\n## "):
            names = self.sections.setdefault(section.partition("\n")[0], [])
            for name, script in re.findall(r"```sh\b *(\S*)\n(.*?) *```", section, re.DOTALL):
                expect(name and name not in self.scripts, f"a block needs a name of its own:\n{script}")
                if name != "skip":
                    self.scripts[name] = textwrap.dedent(script)
                    names.append(name)
        self.function = self.scripts.pop("function")
        self.unused = set(self.scripts)
        self.directory = Path(tempfile.mkdtemp(dir=release.cluster.scratch))
        (self.directory / "packaging").symlink_to(ROOT / "packaging")

    def shell(self, script: str, stdin: str = "") -> str:
        """Runs a script in a shell of its own, and returns its output."""
        cluster = self.release.cluster
        start = f"cd {shlex.quote(str(self.directory))}; PATH={shlex.quote(str(cluster.programs.praetor.parent))}:$PATH"
        output = cluster.run("bash", "-e", "-o", "pipefail", "-c", f"{start}\n{self.function}{script}", stdin=stdin).stdout
        self.release.reconnect()
        return output

    def run(self, name: str, stdin: str = "") -> str:
        """Runs a block."""
        self.unused.discard(name)
        with step(f"  block {name}"):
            return self.shell(self.scripts[name], stdin)

    def follow(self, section: str) -> None:
        """Runs all blocks of a section."""
        expect(self.sections[section], f"the section {section!r} has no commands")
        for name in self.sections[section]:
            self.run(name)


class Writes:
    """Numbered keys, and which of them the servers have acknowledged."""

    def __init__(self, release: Release) -> None:
        self.release = release
        self.numbers = itertools.count()
        self.acknowledged: list[int] = []

    def write_until(self, stop: threading.Event) -> None:
        """Writes through one server, and turns to the next after a failure, because addresses, ports and tokens change."""
        servers = itertools.cycle(range(3))
        api: Api | None = None
        while not stop.wait(0.1 if api else 1):
            try:
                api = api or Release(self.release.cluster).server(next(servers))
                if api.put(f"/v1/kv/walk/{(number := next(self.numbers))}", number):
                    self.acknowledged.append(number)
            except Failure, OSError, http.client.HTTPException:
                api = None

    def go_on(self) -> None:
        """Waits until more writes are acknowledged."""
        count = len(self.acknowledged)
        until("writes succeed", lambda: len(self.acknowledged) > count + 10)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Writes throughout the block, and fails if a server then lacks an acknowledged write."""
        stop = threading.Event()
        with concurrent.futures.ThreadPoolExecutor(1) as pool:
            writer = pool.submit(self.write_until, stop)
            try:
                self.go_on()
                yield
                self.go_on()
            finally:
                stop.set()
            writer.result()
        self.check()

    def stored(self, server: int) -> set[int]:
        """The keys that a server has."""
        rows = self.release.server(server).get("/v1/kv/walk/?recurse&stale") or []
        return {int(base64.b64decode(row["Value"])) for row in rows}

    def check(self) -> None:
        """Waits until each of three servers has every acknowledged write."""
        until("the servers hold every acknowledged write", lambda: all(self.stored(n) >= set(self.acknowledged) for n in range(3)))
        print(f"   {len(self.acknowledged)} acknowledged writes, none lost")


def in_client(cluster: Cluster, script: str) -> str:
    """Runs a script in the caller's container."""
    return cluster.exec("default", "deployment/client", "client", script)


def is_allowed(cluster: Cluster) -> bool:
    """Whether a call through the mesh succeeds."""
    return in_client(cluster, f"{CALL} || true").startswith("hello from ")


@contextlib.contextmanager
def no_failed_request(cluster: Cluster) -> Iterator[None]:
    """Fails if a request through the mesh fails during the block."""
    until("the mesh works", lambda: is_allowed(cluster))
    in_client(cluster, ": >/results/load")
    yield
    lines = until("the results can be read", lambda: in_client(cluster, "cat /results/load")).splitlines()
    failed = collections.Counter(line for line in lines if not line.startswith("hello from "))
    expect(not failed, f"{failed.total()} of {len(lines)} requests failed: {failed}")
    print(f"   {len(lines)} requests, none failed")


def containers(cluster: Cluster, namespace: str, selector: str) -> set[str]:
    """The IDs of the running containers, which change with each restart."""
    statuses = (pod["status"] for pod in cluster.items(namespace, "pods", selector))
    every = (one for status in statuses for kind in ("initContainerStatuses", "containerStatuses") for one in status.get(kind, []))
    return {one["containerID"] for one in every if "running" in one["state"]}


@contextlib.contextmanager
def no_restart(cluster: Cluster, namespace: str, selector: str) -> Iterator[None]:
    """Fails if a container of the selected pods restarts during the block."""
    before = containers(cluster, namespace, selector)
    yield
    expect(before and containers(cluster, namespace, selector) == before, f"a container of {selector} has restarted")


def mesh_follows(release: Release) -> None:
    """Running pods are registered and follow a change of intentions, a new pod joins, and `status` finds nothing."""
    cluster = release.cluster

    def follows(action: str) -> bool:
        return is_allowed(cluster) == (action == "allow")

    until("the running pods are registered", lambda: len(release.server(0).get("/v1/health/connect/api-v1?passing")) == 2)
    until("the resource has its entry", lambda: release.server(0).get("/v1/config/service-intentions/api-v1"))
    until("the mesh works", lambda: is_allowed(cluster))
    for action in ("deny", "allow"):
        change = f'{{"spec": {{"sources": [{{"name": "client", "action": "{action}"}}]}}}}'
        cluster.kubectl("patch", "-n", "default", "serviceintentions", "api-v1", "--type=merge", "-p", change)
        until(f"the sidecars follow the {action}", functools.partial(follows, action))
    old = {pod["metadata"]["name"] for pod in cluster.items("default", "pods", "app=api-v1")}
    cluster.kubectl("delete", "-n", "default", "pod", min(old))
    cluster.rollout("default", "deployment/api-v1")
    until("the new pod answers", lambda: in_client(cluster, CALL).split()[-1] not in old)
    until("status finds no problem", lambda: release.cli("status"))


def voters(release: Release, count: int) -> None:
    """Waits until the datacenter consists of `count` healthy voters."""

    def probe() -> bool:
        servers = release.server(0).get("/v1/operator/autopilot/health")["Servers"]
        expect(len(servers) == count and all(one["Healthy"] and one["Voter"] for one in servers), str(servers))
        return True

    until(f"{count} servers vote", probe)
    release.cluster.rollout(release.namespace, "statefulset/consul-server")


def lose_volumes(release: Release, *numbers: int) -> None:
    """Replaces servers with empty ones. None of these starts before all are gone, so the leader cannot replace them in turn."""
    cluster, pods = release.cluster, [f"consul-server-{number}" for number in numbers]
    with no_new_pods(cluster):
        cluster.kubectl("delete", "-n", release.namespace, "--wait=false", "pvc", *(f"data-consul-{pod}" for pod in pods))
        cluster.kubectl("delete", "-n", release.namespace, "pod", *pods)
    until("the new servers run", lambda: [release.server(number).raw("GET", "/v1/status/leader") for number in numbers])


@contextlib.contextmanager
def no_new_pods(cluster: Cluster) -> Iterator[None]:
    """Keeps new pods pending throughout the block."""
    cluster.kubectl("cordon", "--selector=kubernetes.io/os")
    try:
        yield
    finally:
        cluster.kubectl("uncordon", "--selector=kubernetes.io/os")


def refuses(release: Release, reason: str, *flags: str) -> None:
    """Waits until `recover` refuses for this reason. It never gets a confirmation."""

    def probe() -> bool:
        done = release.cli("recover", *flags, stdin="no\n", check=False)
        expect(done.returncode == 1 and reason in done.stderr, done.stdout + done.stderr)
        return True

    until(f"recover refuses with {reason!r}", probe)


def sizes(release: Release, field: str) -> list[Json]:
    """The requested sizes (`spec`) or the actual ones (`status`) of the three servers' volumes."""
    claims = [release.cluster.get(release.namespace, "pvc", f"data-consul-consul-server-{number}") for number in range(3)]
    return [(claim["spec"]["resources"]["requests"] if field == "spec" else claim["status"]["capacity"])["storage"] for claim in claims]


def secure(release: Release, page: Page) -> None:
    """Follows the stages, and checks that each feature is enforced."""
    page.follow("Secure a running release")
    api = release.server(0)
    expect(api.tls and api.get("/v1/agent/self")["Stats"]["serf_lan"]["encrypted"] == "true", "TLS or gossip encryption is off")
    expect(Api(api.host, api.port, tls=api.tls).raw("PUT", "/v1/kv/anonymous").status == 403, "ACLs are not enforced")


def rotate_and_grow(release: Release, page: Page) -> None:
    """The servers with new volumes also show that the Secret has the new key."""
    cluster = release.cluster
    old = cluster.secret(release.namespace, "consul-gossip-encryption-key", "key")
    with no_restart(cluster, release.namespace, "component=server"):
        page.run("rotate")
        new = cluster.secret(release.namespace, "consul-gossip-encryption-key", "key")
        rings = release.server(0).get("/v1/operator/keyring")
        expect(new != old and all(ring["Keys"] == {new: 3} for ring in rings), "the servers' keys differ from the Secret")
        page.run("storage")
    # The lab has nothing that resizes a volume, so its capacity changes only with the replacement.
    cluster.kubectl("patch", "storageclass", "standard", "-p", '{"allowVolumeExpansion": true}')
    page.run("expand")
    expect(sizes(release, "spec") == ["20Gi"] * 3, "the claims were not changed")
    page.run("replace")
    expect(sizes(release, "status") == ["20Gi"] * 3, "the volumes were not replaced")
    voters(release, 3)


def recover_from_lost_volumes(release: Release, page: Page) -> None:
    """Two of three servers return empty."""
    refuses(release, "the datacenter has a quorum")
    lose_volumes(release, 0, 2)
    refuses(release, "Error: nothing was changed\n")
    printed = page.run("recover", stdin="yes\n")
    expect("consul-server-1 has the most recent data" in printed and "are lost" in printed, printed)
    voters(release, 3)


def recover_from_lost_pods(release: Release, page: Page) -> None:
    """Three of five servers do not return, and one of the other two must give up its data."""
    cluster, pods = release.cluster, [f"consul-server-{number}" for number in (2, 3, 4)]
    scale = "helm upgrade consul packaging/chart -n consul --reuse-values --wait --set server.replicas="
    page.shell(f"{scale}5")
    voters(release, 5)
    with no_new_pods(cluster):
        cluster.kubectl("delete", "-n", release.namespace, "pod", *pods)
        lost = f"-lost={','.join(pods)}"
        refuses(release, f"add {lost}")
        printed = release.cli("recover", lost, "-yes").stdout
        expect("keeps its old data" in printed and "Recovered: 2 of 5" in printed, printed)
        page.shell("\n".join(re.findall(r"kubectl delete .*", printed)))
    voters(release, 5)
    page.shell(f"{scale}3")
    voters(release, 3)


def restore(release: Release, page: Page, writes: Writes) -> None:
    """A restore discards the writes after the backup."""
    page.run("backup")
    release.server(0).put("/v1/kv/later", 1)
    page.run("restore")
    expect(release.server(0).get("/v1/kv/later") is None, "the write after the backup is still there")
    writes.check()


def run(release: Release) -> None:
    """Secures a plain release, and does the rest with TLS, ACLs and gossip encryption."""
    cluster, page, writes = release.cluster, Page(release), Writes(release)
    with step("helm install with three plain servers"):
        release.install(FILES / "values.yaml", PLAIN)
        cluster.apply("default", *APPS)
        cluster.kubectl("patch", "-n", "default", "deployment/client", "-p", json.dumps({"spec": {"template": {"spec": CLIENT}}}))
        cluster.rollout("default", "deployment/api-v1", "deployment/client")
        until("one caller is left", lambda: len(cluster.items("default", "pods", "app=client")) == 1)
    with step("secure the release"), no_failed_request(cluster), writes.running():
        secure(release, page)
    with step("change the number of servers"), no_failed_request(cluster), writes.running():
        page.follow("Change the number of servers")
        voters(release, 3)
    operate(release, page, writes)
    expect(not page.unused, f"these blocks were not run: {page.unused}")
    cluster.kubectl("delete", "-n", "default", *(f"--filename={file}" for file in APPS))
    release.uninstall()


def operate(release: Release, page: Page, writes: Writes) -> None:
    """The tasks on a secure release. The caller's pod runs through all of them."""
    cluster = release.cluster
    with no_restart(cluster, "default", "app=client"):
        with no_restart(cluster, release.namespace, "component=connect-injector"):
            with step("rotate the gossip key and grow the volumes"), no_failed_request(cluster), writes.running():
                rotate_and_grow(release, page)
            with step("recover from the loss of two volumes"), no_failed_request(cluster):
                recover_from_lost_volumes(release, page)
                writes.check()
            with step("recover from the loss of three pods of five"), no_failed_request(cluster):
                recover_from_lost_pods(release, page)
                writes.check()
            with step("restore a backup"):
                restore(release, page, writes)
                mesh_follows(release)
            with step("lose all data"):
                lose_volumes(release, 0, 1, 2)
                voters(release, 3)
                expect(not writes.stored(0), "the data has survived")
                mesh_follows(release)
        with step("restore into a new install"):
            release.helm("uninstall")
            cluster.kubectl("delete", "namespace", release.namespace, f"--timeout={TIMEOUT}s")
            page.run("reinstall")
            page.run("restore")
            writes.check()
            mesh_follows(release)
