"""A server's volume fills up. `status` reports it, and a restarted controller still applies a deny intention."""

from harness import EXAMPLES, LAB, Release, expect, step, until

VOLUMES = "/tmp/hostpath_pv"
MEGABYTES = 256
DENY = {
    "apiVersion": "consul.hashicorp.com/v1alpha1",
    "kind": "ServiceIntentions",
    "metadata": {"name": "db"},
    "spec": {"destination": {"name": "db"}, "sources": [{"name": "web", "action": "deny"}]},
}


def run(release: Release) -> None:
    """Runs the full-disk test."""
    cluster = release.cluster
    controller = "deployment/consul-connect-injector"
    with step("helm install on a small volume"):
        cluster.run(LAB, "node", "mount", "-t", "tmpfs", "-o", f"size={MEGABYTES}m", "tmpfs", VOLUMES)
        release.install(EXAMPLES / "mesh/values.yaml")
        release.cli("status")
    with step("status reports the full disk"):
        cluster.run(LAB, "node", "dd", "if=/dev/zero", f"of={VOLUMES}/filler", "bs=1M", f"count={MEGABYTES}", check=False)
        until("status knows", lambda: "The disk of a server is full" in release.cli("status", check=False).stdout)
    with step("a restarted controller applies a deny intention"):
        cluster.kubectl("delete", "pods", "-n", release.namespace, "-l", "component=connect-injector")
        cluster.rollout(release.namespace, controller)
        cluster.apply("default", DENY)
        entry = until("it is stored", lambda: release.api.get("/v1/config/service-intentions/db"))
        expect(entry["Sources"][0]["Action"] == "deny", str(entry))
    with step("the server recovers"):
        cluster.run(LAB, "node", "rm", f"{VOLUMES}/filler")
        until("status finds no problem", lambda: release.cli("status"))
        release.api.put("/v1/kv/recovered", "yes")
    release.uninstall()
    cluster.run(LAB, "node", "umount", "--lazy", VOLUMES)
