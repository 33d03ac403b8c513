"""Tests two Linux builds in one datacenter, exchanging data directories and snapshots. The second may run under QEMU."""

import secured
import slow_link
from deployment import isolated, wait_for
from secured import Node


def lead(node: Node) -> None:
    def leads() -> bool:
        own = next(server for server in node.api("operator/raft/configuration")["Servers"] if server["Node"] == node.name)
        if not own["Leader"]:
            node.run(f"operator raft transfer-leader -id {own['ID']}")
        return bool(own["Leader"])

    wait_for(f"{node.name} leads", leads)


def move_snapshot(source: Node, target: Node) -> None:
    lead(source)
    source.run(f"kv put saved-by {source.name}")
    source.run("snapshot save moved.snap")
    source.run("kv delete saved-by")
    lead(target)
    target.run("snapshot restore moved.snap")
    wait_for("the key is restored", lambda: target.run("kv get saved-by") == source.name)


def swap_data_directories(native: Node, other: Node, third: Node) -> None:
    """Each build recovers from the snapshot and the log of the other. The third server stays down."""
    native.run("kv put after-the-snapshot 1")
    before = native.api("kv/?recurse")
    wait_for("both have everything", lambda: native.api("kv/?recurse&stale") == other.api("kv/?recurse&stale") == before)
    for node in (native, other, third):
        node.deployment.kill(node.name)
    native.program, other.program = other.program, native.program
    for node in (native, other):
        node.start()
    wait_for("both have recovered", lambda: native.api("kv/?recurse&stale") == other.api("kv/?recurse&stale") == before)
    wait_for("they accept a write", lambda: native.api("kv/swapped", 1))


def name_lookups(node: Node) -> None:
    """The C library's resolver queries the first server, on port 53."""
    (node.deployment.dir / "resolv.conf").write_text("nameserver 127.0.0.1\nsearch node.consul\n")
    node.deployment.run("mount --bind resolv.conf /etc/resolv.conf")
    node.checks("qualified", "passing", TCP="s1.node.consul:8301")
    node.checks("searched", "passing", TCP="s1:8301")
    node.checks("unknown", "critical", "no such host", TCP="absent.node.consul:8301")


def main() -> None:
    with isolated("praetor", "other") as deployment:
        slow_link.run(deployment, "other")
        servers = [Node(deployment, f"s{n}", f"127.0.0.{n}", program) for n, program in enumerate(("praetor", "other", "praetor"), 1)]
        native, other, third = servers
        client = Node(deployment, "client", "127.0.0.9", "other")
        secured.generate(deployment, "other", servers, [client])
        native.configure(ports={"dns": 53})
        client.configure()
        for node in (*servers, client):
            node.start()
        client.reports("serfHealth", "passing")
        client.checks("script", "warning", "low", Args=["sh", "-c", "echo low; exit 1"])
        # This check is not in secured.py's shared steps, because Wine does not report a closed UDP port.
        client.checks("closed", "critical", "connection refused", UDP="127.0.0.1:1")
        assert client.run("lock job echo $CONSUL_LOCK_HELD") == "true"
        for step in (secured.dns, name_lookups, secured.network_checks, secured.commands, secured.full_disk):
            step(client)
        secured.mesh(client, native)
        move_snapshot(native, other)
        move_snapshot(other, native)
        swap_data_directories(native, other, third)


if __name__ == "__main__":
    main()
