"""Takes a running release through generated changes of its values. README.md states what each must guarantee."""

import contextlib
import json
import re
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from harness import CHART, TIMEOUT, Failure, Json, Release, expect, step, until
from transition_mesh import NAMESPACE, PEERS, Mesh
from transition_writes import Writes
from transitions import Transition, Values, chart_values

REFUSAL = "The change is refused, and nothing was changed."
ATTEMPTS_MAX = 16

# The image under test has this tree's version, also when it holds another release's binaries for that release's chart.
IMAGE = "praetor:" + re.findall(r"appVersion: (.*)", (CHART / "Chart.yaml").read_text())[0]

# The transition of `--quick`. It is refused twice: for a stage, and for the pods that have not logged in.
# Its two rollouts would take a minute longer with three servers.
OPEN = {"acls": "off", "tls": "off", "gossip": "off", "namespaces": "off", "servers": "1", "transparent": "on", "cni": "off", "proxy": "built-in"}
QUICK = Transition(OPEN, OPEN | {"acls": "on", "proxy": "envoy"})


def note(text: str) -> None:
    """Reports progress within a transition."""
    print(f"   {time.strftime('%T')} {text}", flush=True)


def steps(refusal: str) -> tuple[list[str], list[str]]:
    """The flags of the upgrade that a refusal asks for, and the pods that it says to recreate."""
    upgrades = " ".join(re.findall(r"First upgrade with (.*)", refusal)).replace("a gossip key", "global.gossipEncryption.autoGenerate=true")
    pods = " ".join(re.findall(r"Recreate these pods first: (.*)", refusal))
    return [f"--set={one}" for one in dict.fromkeys(re.findall(r"[\w.]+=\w+", upgrades))], re.findall(r"[\w-]+/[\w-]+", pods)


class Chain:
    """A release, and the clients that use it while it changes."""

    def __init__(self, release: Release, chart: Path, stack: contextlib.ExitStack) -> None:
        self.release = release
        self.cluster = release.cluster
        self.chart = chart
        self.mesh = Mesh(self.cluster, stack)
        self.writes = Writes(release)
        # The values of the latest completed step, and the revision at the end of each transition.
        self.applied: Values = {}
        self.revisions: list[int] = []

    def helm(self, *args: str | Path, values: Values) -> str | None:
        """Runs an upgrade or a rollback to `values`. Returns `None` once it is complete, or else the text of its refusal."""
        before = self.objects()
        timeout = TIMEOUT + int(values["servers"]) * TIMEOUT // 3
        # Refusals are revisions too, and by default Helm keeps only ten.
        flags = ("--history-max=0", "--wait", "--wait-for-jobs", f"--timeout={timeout}s")
        done = self.cluster.run("helm", *args, "-n", self.release.namespace, *flags, check=False)
        output = done.stdout + done.stderr
        if done.returncode == 0:
            self.cluster.rollout(self.release.namespace, "statefulset/consul-server", "deployment/consul-connect-injector")
            self.applied = values
            return None
        expect(REFUSAL in output, f"helm {args[0]} neither completed nor was refused:\n{output}")
        after = self.objects()
        changed = sorted(name for name in before.keys() | after.keys() if before.get(name) != after.get(name))
        expect(not changed, f"the refused change has changed {changed}")
        return output[output.index(REFUSAL) :]

    def objects(self) -> dict[str, Json]:
        """What a refusal must leave alone: the release's objects without those of hooks, and the Secrets of its jobs."""
        kinds = "statefulsets,deployments,daemonsets,services,configmaps,secrets,persistentvolumeclaims,mutatingwebhookconfigurations"
        return {
            f"{one['kind']}/{one['metadata']['name']}": (one["metadata"]["uid"], one.get("spec"), one.get("data"), one.get("webhooks"))
            for one in self.cluster.items(self.release.namespace, kinds, f"release={self.release.name}")
            if "helm.sh/hook" not in one["metadata"].get("annotations", {})
        }

    def upgrade(self, values: Values, flags: Sequence[str] = ()) -> str | None:
        """Installs or upgrades the release, like `helm`."""
        file = self.cluster.scratch / "transition.json"
        file.write_text(json.dumps(chart_values(values, IMAGE)))
        return self.helm("upgrade", self.release.name, self.chart, "--install", "--create-namespace", f"--values={file}", *flags, values=values)

    def deployed(self) -> int:
        """The revision that `helm history` lists as deployed."""
        history = self.cluster.run("helm", "history", self.release.name, "-n", self.release.namespace, "-o", "json")
        return int(max(one["revision"] for one in json.loads(history.stdout) if one["status"] == "deployed"))

    def roll_back(self, revision: int, values: Values) -> str | None:
        """Rolls back to a revision that has `values`, like `helm`."""
        return self.helm("rollback", self.release.name, str(revision), values=values)

    def change(self, transition: Transition) -> None:
        """Makes the change. After a refusal it does what the message says, and tries again."""
        flags: list[str] = []
        lose_volume = transition.event == "volume"
        for _ in range(ATTEMPTS_MAX):
            if transition.rollback and not flags:
                refusal = self.roll_back(self.revisions[-2], transition.target)
                if refusal and "end it first with `helm rollback`" in refusal:
                    again = self.roll_back(self.deployed(), self.applied)
                    expect(again is None, f"the rollback to the deployed revision was refused: {again}")
            else:
                refusal = self.upgrade(transition.target, flags)
            if refusal is None:
                note(f"completed {' '.join(flags) or 'the change'}")
                if lose_volume:
                    self.lose_volume(transition.choice % int(self.applied["servers"]))
                    lose_volume = False
                if not flags:
                    return
                flags = []
                continue
            stages, pods = steps(refusal)
            note(f"refused {' '.join(flags) or 'the change'}: {' '.join(stages + pods)}")
            if new := [flag for flag in stages if flag not in flags]:
                flags += new
            else:
                workloads = self.mesh.workloads(pods)
                expect(workloads, f"the refusal has no step that is left to take:\n{refusal}")
                self.mesh.recreate(workloads, self.applied)
        raise Failure(f"the steps of the refusals do not end: {refusal}")

    def lose_volume(self, number: int) -> None:
        """Deletes a server's volume. Once the new pod is ready, the datacenter must be able to lose the next."""
        namespace, pod = self.release.namespace, f"consul-server-{number}"
        claim = f"data-{namespace}-{pod}"
        old = self.cluster.get(namespace, "pvc", claim)["metadata"]["uid"]
        self.cluster.kubectl("delete", "-n", namespace, f"pvc/{claim}", f"pod/{pod}", "--wait=false")
        until(f"{pod} has a new volume", lambda: (self.cluster.get(namespace, "pvc", claim) or {}).get("metadata", {}).get("uid", old) != old)
        self.cluster.wait(namespace, f"pod/{pod}", "create")
        self.cluster.wait(namespace, f"pod/{pod}")
        self.writes.voters(int(self.applied["servers"]))
        note(f"{pod} has replaced its volume")

    def findings(self) -> list[Json]:
        """The findings of `praetor k8s status`."""
        done = self.release.cli("status", "--output=json", check=False)
        expect(done.stdout, f"status failed: {done.stderr}")
        return list(json.loads(done.stdout)["findings"])

    def named(self) -> set[str]:
        """The workloads whose pods `status` says to recreate. A remedy that only suggests it among others does not count."""
        told = (one for one in self.findings() if one["remedy"].startswith("Recreate"))
        return self.mesh.workloads(one["object"].removeprefix("Pod ") for one in told)

    def deny_reaches_all(self) -> None:
        """Writes a new deny, and waits until every pod enforces it."""
        self.mesh.deny()
        until("a new deny reaches every pod", lambda: all(map(self.mesh.enforces, PEERS)))

    def deny_reaches_unnamed(self) -> set[str]:
        """Writes a new deny, and waits until each pod enforces it or is named. Returns the named workloads."""

        def settled() -> list[set[str]]:
            named = self.named()
            # A pod whose only caller is named is judged once that caller is recreated.
            for name in PEERS.keys() - named - {PEERS[one] for one in named}:
                self.mesh.enforces(name)
            return [named]

        self.mesh.deny()
        return until("a new deny reaches every pod that status does not name", settled)[0]

    def check_pods(self, transition: Transition, old_pods: set[str]) -> None:
        """Checks that the pods follow the release, or are named. At least one pod ends up with the new values."""
        if not transition.may_strand:
            self.deny_reaches_all()
        recreated: set[str] = set()
        while named := self.deny_reaches_unnamed():
            expect(not named & recreated, f"status still names {named} after their recreation: {self.findings()}")
            note(f"status names {', '.join(sorted(named))}")
            self.mesh.recreate(named, self.applied)
            recreated |= named
        # The other workload keeps its pod, so that sidecars of different ages and kinds call each other.
        if old_pods == set(map(self.mesh.pod_name, PEERS)):
            self.mesh.recreate([list(PEERS)[transition.choice % len(PEERS)]], self.applied)
            self.deny_reaches_all()
        if self.mesh.may_use_services and not self.mesh.by_service:
            self.mesh.recreate([PEERS[min(self.mesh.transparent)]], self.applied)
            self.deny_reaches_all()

        def healthy() -> bool:
            errors = [one for one in self.findings() if one["severity"] == "error"]
            expect(not errors, json.dumps(errors))
            return True

        until("status finds no error", healthy)
        until("the catalog has the running pods and no others", self.registered)

    def registered(self) -> bool:
        """Fails unless each pod and its proxy are registered in the namespace that the values give, and nothing is left in another."""
        rows = self.writes.first().get("/v1/catalog/node-services/lab-virtual?ns=*")["Services"]
        found = sorted((row.get("Namespace", "default"), row["Meta"]["pod-name"]) for row in rows)
        namespace = {"off": "default", "single": "mesh", "mirrored": NAMESPACE}[self.applied["namespaces"]]
        expect(found == sorted(2 * [(namespace, self.mesh.pod_name(name)) for name in PEERS]), str(found))
        return True

    def run(self, transition: Transition) -> None:
        """Runs and judges one transition."""
        # The manual's order: callers take upstreams before the transparent proxy is turned off, and Services after it is on.
        self.mesh.may_use_services = transition.target["transparent"] == "on"
        if self.mesh.by_service and not self.mesh.may_use_services:
            self.mesh.recreate(self.mesh.by_service, self.applied)
        old_pods = set(map(self.mesh.pod_name, PEERS))
        kept = self.writes.back_up() if transition.event == "restore" else 0
        self.change(transition)
        self.revisions.append(self.deployed())
        servers = int(transition.target["servers"])
        until(f"{servers} servers vote", lambda: self.writes.voters(servers))
        if transition.event == "restore":
            self.writes.restore(kept)
            note("restored the backup")
        self.check_pods(transition, old_pods)
        pause = self.writes.check_quorum(transition.lone_server)
        self.writes.check_data(servers)
        results = self.mesh.results()
        failed = {line: count for line, count in results.items() if line != "ok"}
        note(f"{sum(failed.values())} of {results.total()} requests failed; writes paused for at most {pause:.1f} s")
        expect(not (failed and transition.lossless), f"mesh requests failed: {failed}")


def run(release: Release, transitions: Mapping[int, Transition], chart: Path) -> None:
    """Installs the release, runs one chain of transitions, and uninstalls it."""
    cluster = release.cluster
    with cluster.namespace(NAMESPACE), contextlib.ExitStack() as stack:
        chain, values = Chain(release, chart, stack), next(iter(transitions.values())).source
        with step("helm install, and two workloads"):
            refusal = chain.upgrade(values)
            expect(refusal is None, f"the install was refused: {refusal}")
            chain.revisions.append(chain.deployed())
            stack.enter_context(chain.writes.running())
            chain.mesh.start(values)
            chain.deny_reaches_all()
            # Discard what happened during the start.
            chain.mesh.results()
            chain.writes.check_quorum(lone_server=True)
        for number, transition in transitions.items():
            note(f"{number}: {transition}")
            with step(f"transition {number}"):
                chain.run(transition)
        cluster.kubectl("delete", "-n", NAMESPACE, "deployments", "--all")
    release.uninstall()
