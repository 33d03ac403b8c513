"""A release whose servers run outside: they turn ACLs on under its pods, and restore a snapshot from before that."""

import json
import uuid

import walk_outdated
from harness import Json, Release, expect, step, until
from outside import Outside, outside
from walk_outdated import follows, status
from walk_partition import FILES


def start_server(vm: Outside, token: str, policy: str) -> None:
    """Starts the server, with ACLs if there is a default policy."""
    tokens = dict.fromkeys(("initial_management", "agent", "config_file_service_registration"), token)
    (vm.directory / "acl.json").write_text(json.dumps({"acl": {"enabled": True, "default_policy": policy, "tokens": tokens}} if policy else {}))
    if "agent" in vm.processes:
        vm.kill("agent")
    vm.agent(FILES / "server.hcl", "-config-file=acl.json")


def reports(release: Release, words: str) -> None:
    """Waits until `status` has these words."""

    def probe() -> bool:
        findings = str(status(release)["findings"])
        expect(words in findings, findings)
        return True

    until(f"status says {words!r}", probe)


def run(release: Release) -> None:
    """Follows the page on operations where it speaks of external servers."""
    cluster, token = release.cluster, str(uuid.uuid4())

    def change(**acls: Json) -> None:
        servers = {"enabled": True, "hosts": [vm.address], "httpsPort": 8500, "k8sAuthMethodHost": f"https://{cluster.node}:6443"}
        release.install(walk_outdated.VALUES, {"server": {"enabled": False}, "externalServers": servers, "global": {"acls": acls}})

    def restore() -> None:
        vm.praetor("snapshot", "restore", "backup.snap")

    secured = {"manageSystemACLs": True, "bootstrapToken": {"secretName": "bootstrap", "secretKey": "token"}}
    with outside(cluster) as vm:
        with step("helm install without ACLs"):
            start_server(vm, token, "")
            change()
            cluster.apply("default", *walk_outdated.apps())
            cluster.rollout("default", "deployment/price", "deployment/shop")
            follows(release)
        with step("pods without a login are named while the servers allow all"):
            vm.use_token(token)
            start_server(vm, token, "allow")
            until("the token exists", lambda: vm.praetor("snapshot", "save", "backup.snap"))
            release.create_secret("bootstrap", "token", token)
            change(**secured, stage="permissive")
            follows(release)
            reports(release, "before enforcing")
        with step("they are named once the servers deny, before the chart knows it"):
            start_server(vm, token, "deny")
            reports(release, "has not found its registration")
            change(**secured)
            walk_outdated.recreate(release)
        with step("after a restore, status names the upgrade that repairs the logins"):
            restore()
            reports(release, "helm upgrade")
            change(**secured)
            follows(release)
        with step("with the repair, they return by themselves"):
            change(**secured, repair=True)
            restore()
            follows(release)
            walk_outdated.recreate(release)
        with step("recover leaves external servers alone"):
            done = release.cli("recover", "-yes", check=False)
            expect(done.returncode == 1 and "external" in done.stderr, done.stdout + done.stderr)
        walk_outdated.remove(release)
