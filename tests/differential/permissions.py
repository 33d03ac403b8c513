"""Checks, without Consul, that a write changes only what its token may write, also across namespaces and partitions. See README.md."""

import json
import sys
import tempfile
from collections import Counter
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import command
from area_acl import ACCESSORS, NAMED_RESOURCES, SECRETS
from datacenters import Connection, Datacenter, running
from episodes import AREAS, LENGTH
from player import Player
from steps import AGENTS, CLIENT, SERVER, SERVICES, Dice, Json, Step

if TYPE_CHECKING:
    from collections.abc import Iterator

PARTITIONS, NAMESPACES = ["default", "team"], ["default", "shop"]
SERVICE_KINDS = ["service-defaults", "service-resolver", "service-splitter", "service-router"]
MESH_KINDS = ["proxy-defaults", "mesh", "exported-services", "jwt-provider", "ingress-gateway", "terminating-gateway"]
MESH_KINDS += ["api-gateway", "http-route", "tcp-route", "file-system-certificate"]
WRITING_AREAS = ["kv", "catalog", "queries", "agent", "chains", "gateways", "intentions", "acl-objects"]


class Right(NamedTuple):
    """Write access to one name. Resources without a namespace or partition use `default`."""

    resource: str
    name: str = ""
    partition: str = "default"
    namespace: str = "default"


def generate_rights(r: Dice) -> set[Right]:
    rights = {Right("query", name) for name in NAMED_RESOURCES["query"]}
    for partition in PARTITIONS:
        rights |= {Right("mesh", "", partition), *(Right("node", name, partition) for name in NAMED_RESOURCES["node"])}
        for namespace, resource in product(NAMESPACES, ["key", "service", "session"]):
            rights |= {Right(resource, name, partition, namespace) for name in NAMED_RESOURCES[resource]}
        rights |= {Right("intentions", name, partition, namespace) for name in SERVICES for namespace in NAMESPACES}
    share = r.one(0.3, 0.5, 0.8)
    return {right for right in sorted(rights) if r.chance(share)}


def policy(rights: set[Right]) -> str:
    """ACL rules that grant these rights, plus read access."""

    def rules(resources: list[str], partition: str = "default", namespace: str = "default") -> Iterator[str]:
        for resource in resources:
            yield f'{resource}_prefix "" {{ policy = "read" }}'
            for name in NAMED_RESOURCES[resource]:
                level = "write" if Right(resource, name, partition, namespace) in rights else "read"
                intentions = resource == "service" and Right("intentions", name, partition, namespace) in rights
                yield f'{resource} "{name}" {{ policy = "{level}"' + (', intentions = "write" }' if intentions else " }")

    lines = list(rules(["query"]))
    for partition in PARTITIONS:
        mesh = "write" if Right("mesh", "", partition) in rights else "read"
        lines += [f'partition "{partition}" {{', f'mesh = "{mesh}"', *rules(["node"], partition)]
        for namespace in NAMESPACES:
            lines += [f'namespace "{namespace}" {{', *rules(["key", "service", "session"], partition, namespace), "}"]
        lines.append("}")
    return "\n".join(lines)


class Row(NamedTuple):
    """The identity of a stored record."""

    table: str
    partition: str
    namespace: str
    node: str
    name: str


type State = dict[Row, Json]


def rows(agent: Connection) -> Iterator[tuple[Row, Json]]:
    """Reads all stored records that the generated requests can change."""

    def listed(path: str) -> Json:
        response = agent.send("GET", "/v1/" + path)
        return [] if path.startswith("kv/") and not response.text else json.loads(response.text)

    for query in listed("query"):
        yield Row("query", "default", "default", "", query["ID"]), query
    for namespace, table in product(NAMESPACES, ["service", "check"]):
        for name, record in listed(f"agent/{table}s?ns={namespace}").items():
            yield Row(table, "default", namespace, agent.node, name), record
    for partition in PARTITIONS:
        everywhere = f"partition={partition}&ns=*"
        kinds = [*SERVICE_KINDS, *MESH_KINDS, "service-intentions"]
        found = [(kind, "", entry.get("Name", ""), entry) for kind in kinds for entry in listed(f"config/{kind}?{everywhere}")]
        for table, key in (("policies", "ID"), ("roles", "ID"), ("tokens", "AccessorID"), ("auth-methods", "Name"), ("binding-rules", "ID")):
            found += [("acl", "", record[key], record) for record in listed(f"acl/{table}?{everywhere}")]
        for node in listed(f"catalog/nodes?partition={partition}"):
            # Agents sync their own nodes in the background, so their state is read from the agent API.
            if (name := node["Node"]) not in AGENTS:
                found.append(("node", name, "", node))
                found += [("service", name, record["ID"], record) for record in listed(f"catalog/node-services/{name}?{everywhere}")["Services"]]
                found += [("check", name, record["CheckID"], record) for record in listed(f"health/node/{name}?{everywhere}")]
        for table, node, name, record in found:
            yield Row(table, partition, record.get("Namespace") or "default", node, name), record
        for namespace in NAMESPACES:
            here = f"partition={partition}&ns={namespace}"
            yield from ((Row("key", partition, namespace, "", key["Key"]), key) for key in listed(f"kv/?recurse&{here}"))
            yield from ((Row("session", partition, namespace, session["Node"], session["ID"]), session) for session in listed(f"session/list?{here}"))


def state_of(agent: Connection) -> State:
    """Strips indexes and the values derived from config entries: statuses and virtual IPs."""

    def stored(row: Row, record: Json) -> Json:
        fields = {name: value for name, value in record.items() if name != "ModifyIndex" and (name != "Status" or row.table == "check")}
        if row.table == "service":
            tagged = record.get("TaggedAddresses") or {}
            fields["TaggedAddresses"] = {tag: address for tag, address in tagged.items() if not tag.startswith("consul-virtual")}
        return fields

    return {row: stored(row, record) for row, record in rows(agent)}


def needs(row: Row, record: Json) -> set[Right]:
    """The rights needed to write one version of a record. No token has the `acl` right, or the right to intentions of `*`."""

    def right(resource: str, name: str) -> Right:
        return Right(resource, name, row.partition, row.namespace)

    node = Right("node", row.node, row.partition)
    match row.table:
        case "node":
            return {node}
        case "service":
            destination = (record.get("Proxy") or {}).get("DestinationServiceName")
            return {right("service", name) for name in (record["Service"], destination) if name}
        case "check":
            return {right("service", record["ServiceName"]) if record["ServiceID"] else node}
        case "query":
            return {Right("query", record["Name"])} if record["Name"] or record["Template"]["Type"] else set()
    if row.table in MESH_KINDS:
        return {Right("mesh", "", row.partition)}
    resource = "service" if row.table in SERVICE_KINDS else row.table.removeprefix("service-")
    return {right(resource, row.node if row.table == "session" else row.name)}


def is_allowed(row: Row, before: State, after: State, rights: set[Right]) -> bool:
    """Whether the token may make this change, or it is a side effect of another change that is checked separately."""
    old, new = before.get(row), after.get(row)
    if all(needs(row, record) <= rights for record in (old, new) if record):
        return True
    changed = [other for other in before if before[other] != after.get(other)]
    if row.table in ("key", "query"):
        ended = {other.name for other in changed if other.table == "session" and other not in after}
        return old is not None and old.get("Session") in ended and (not new or new == {name: old[name] for name in old if name != "Session"})
    if new:
        return False
    if row.table == "session":
        return any(other.table in ("node", "check") and (other.partition, other.node) == (row.partition, row.node) for other in changed)
    # Removing a proxy needs no write access to its destination. Node write access allows removing its services and checks.
    if old and row.table == "service" and Right("service", old["Service"], row.partition, row.namespace) in rights:
        return True
    return row.table in ("service", "check") and Right("node", row.node, row.partition) in rights


def in_tenancy(r: Dice, step: Step) -> Step:
    """Sets a namespace and a partition in the query string, and sometimes different ones in objects of the body."""

    def scatter(value: Json) -> Json:
        if isinstance(value, list):
            return [scatter(item) for item in value]
        if not isinstance(value, dict):
            return value
        tenancy = r.some(0.08, Namespace=r.choice(NAMESPACES), Partition=r.choice(PARTITIONS))
        return {name: scatter(item) for name, item in value.items()} | (tenancy if any(name[0].isupper() for name in value) else {})

    options = r.some(0.35, ns="shop") | ({} if "/agent/" in step.path else r.some(0.35, partition="team"))
    path = step.path + "".join(f"{'&' if '?' in step.path or n else '?'}{name}={value}" for n, (name, value) in enumerate(options.items()))
    has_json = step.body and not step.path.startswith("/v1/kv/")
    return step._replace(path=path, body=json.dumps(scatter(json.loads(step.body or ""))) if has_json else step.body)


def prepare(server: Connection, rights: set[Right]) -> None:
    def put(path: str, body: Json) -> None:
        server.require("PUT", "/v1/" + path, json.dumps(body).encode())

    put("partition", {"Name": "team"})
    for partition in PARTITIONS:
        put("namespace", {"Name": "shop", "Partition": partition})
    put("acl/policy", {"Name": "rights", "Rules": policy(rights)})
    put("acl/token", {"AccessorID": ACCESSORS[0], "SecretID": SECRETS[0], "Policies": [{"Name": "rights"}]})


def episode(datacenter: Datacenter, area: str, seed: int, changes: Counter[str]) -> bool:
    """Prints the first unauthorized change, and counts the authorized changes by table."""
    r = Dice(f"permissions {area} {seed}")
    # `Player` resets only the agents' default namespace, because Consul has no other namespaces.
    datacenter.empty_agents("?ns=shop")
    rights, player = generate_rights(r), Player(datacenter, CLIENT if seed % 2 else SERVER)
    prepare(datacenter.agents[SERVER], rights)
    writes = [in_tenancy(r, step) for step in (AREAS[area].step(r) for _ in range(2 * LENGTH)) if not step.is_read]
    # The management token first creates data for the token under test to modify. Setup must not alter that token.
    setup = [step for step in writes[: len(writes) // 2] if area != "acl-objects" or "token" not in step.label]
    for step in setup:
        player.play(step)
    before = state_of(player.agent)
    for n, step in enumerate(writes[len(writes) // 2 :], 1):
        answer = player.play(step._replace(token=SECRETS[0]))
        after = state_of(player.agent)
        for row in sorted(row for row in before | after if before.get(row) != after.get(row)):
            if not is_allowed(row, before, after, rights):
                print(f"\n== {step.label} changed {row.table} without the right to  ({area}, seed {seed}, write {n})\n   {step}")
                print(f"Status: {answer.status}\nRow:    {row}\nBefore: {before.get(row)}\nAfter:  {after.get(row)}")
                print("Lacks: ", *(right for state in (before, after) if row in state for right in needs(row, state[row]) - rights))
                return False
            changes[row.table] += 1
        before = after
    return True


def main() -> bool:
    parser = command.parser(__doc__, range(2), with_consul=False)
    parser.add_argument("--areas", nargs="+", choices=WRITING_AREAS, default=WRITING_AREAS, metavar="AREA", help=", ".join(WRITING_AREAS))
    flags = command.parse(parser)
    changes: Counter[str] = Counter()
    with tempfile.TemporaryDirectory() as directory, running(flags.praetor, Path(directory) / "praetor", "127.0.1") as datacenter:
        results = [episode(datacenter, area, seed, changes) for area in flags.areas for seed in flags.seeds]
    print(f"{sum(results)} of {len(results)} episodes pass; allowed changes by table: {dict(changes)}")
    # Require at least one change: a run in which every write was refused has checked nothing.
    return all(results) and bool(changes)


if __name__ == "__main__":
    sys.exit(0 if main() else 1)
