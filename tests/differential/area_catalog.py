"""Requests for the catalog, health, KV, sessions, transactions and prepared queries."""

import base64

from steps import (
    CHECKS,
    KEYS,
    MANAGEMENT_TOKEN,
    NODE_IDS,
    NODES,
    SERVER,
    SERVICES,
    STATES,
    TAGS,
    Dice,
    Json,
    Step,
    read,
    write,
)

INSTANCES = [*SERVICES, "i1"]
QUERIES = ["q", "qq", "Q"]


def service(r: Dice) -> Json:
    name = r.choice(SERVICES)
    fields = {"Service": name} | r.some(
        0.4,
        ID=r.choice(INSTANCES),
        Port=r.one(80, 81),
        Tags=r.few(TAGS),
        Address=r.one("10.1.0.9", "10.1.0.9", "2001:db8::9", "host.example"),
        Meta={"v": r.choice("12")},
        Weights={"Passing": r.one(1, 5), "Warning": r.one(0, 1)},
    )
    tag, address = r.one(("wan", "192.0.2.9"), ("lan_ipv4", "192.0.2.9"), ("lan_ipv6", "2001:db8::7"))
    fields |= r.some(0.1, EnableTagOverride=True, TaggedAddresses={tag: {"Address": address, "Port": 90}})
    upstreams = [{"DestinationName": r.choice(SERVICES), "LocalBindPort": 9000}]
    proxy = {"DestinationServiceName": name} | r.some(0.4, Upstreams=upstreams, LocalServicePort=80)
    return fields | r.weighted(
        (15, {}),
        (3, {"Kind": "connect-proxy", "Service": name + "-proxy", "Port": 21000, "Proxy": proxy}),
        (1, {"Connect": {"Native": True}, "Port": 80}),
    )


def check(r: Dice, node: str) -> Json:
    return (
        {"CheckID": r.choice(CHECKS), "Name": "check"}
        | r.some(0.6, Node=node, Status=r.choice(STATES), ServiceID=r.choice(SERVICES))
        | r.some(0.3, Output="o", Notes="n")
    )


def register(r: Dice) -> Step:
    node = r.choice(NODES)
    body = (
        {"Node": node, "Address": r.one("10.0.0.1", "10.0.0.2")}
        | r.some(0.7, Service=service(r))
        | r.some(0.25, ID=r.choice(NODE_IDS), NodeMeta={"rack": r.choice("12")}, TaggedAddresses={"wan": "192.0.2.1"}, SkipNodeUpdate=True)
        | r.some(0.4, Check=check(r, node))
        | r.some(0.15, Checks=[check(r, node), check(r, node)])
    )
    return write("register", "PUT", "catalog/register", body)


def register_valid(r: Dice) -> Step:
    """Generates a valid catalog registration, for tests of other APIs that only need instances to read."""
    node, instance = r.choice(NODES), service(r)
    own = r.some(0.7, ServiceID=instance.get("ID", instance["Service"]))
    body = (
        {"Node": node, "Address": f"10.0.0.{node[1]}", "Service": instance}
        | r.some(0.5, NodeMeta={"rack": r.choice("12")}, TaggedAddresses={"wan": "192.0.2.1"})
        | r.some(0.5, Check={"CheckID": r.choice(CHECKS), "Name": "check", "Status": r.choice(STATES)} | own)
    )
    return write("register", "PUT", "catalog/register", body)


def deregister(r: Dice) -> Step:
    body = {"Node": r.choice(NODES)} | r.some(0.5, ServiceID=r.choice(INSTANCES), CheckID=r.choice(CHECKS))
    return write("deregister", "PUT", "catalog/deregister", body)


def catalog_read(r: Dice) -> Step:
    name, node, rack = r.choice(SERVICES), r.choice(NODES), "rack:1"
    return read(
        r.one(
            r.options("catalog/nodes", node_meta=rack),
            r.options("catalog/services", node_meta=rack),
            r.options(f"catalog/service/{name}", tag=r.choice(TAGS), node_meta=rack),
            f"catalog/connect/{name}",
            f"catalog/node/{r.one(node, node, r.choice(NODE_IDS))}",
            f"catalog/node-services/{node}",
            f"health/node/{node}",
            r.options(f"health/checks/{name}", node_meta=rack),
            r.options(f"health/state/{r.choice([*STATES, 'any'])}", node_meta=rack),
            r.options(f"health/service/{name}", passing="", tag=r.choice(TAGS), node_meta=rack),
            r.options(f"health/connect/{name}", passing=""),
        )
    )


def kv_put(r: Dice) -> Step:
    key, session = r.choice(KEYS), r.created("S")
    option = r.weighted((2, ""), (1, "flags=7"), (1, "cas=" + r.index("kv/" + key)), (3, "acquire=" + session), (1, "release=" + session))
    return write("kv put " + option.split("=")[0], "PUT", f"kv/{key}?{option}", r.one("", "1", "2"))


def kv_delete(r: Dice) -> Step:
    key = r.choice(KEYS)
    option = r.one("", "recurse", "cas=" + r.index("kv/" + key))
    return write("kv delete " + option.split("=")[0], "DELETE", f"kv/{key}?{option}")


def kv_read(r: Dice) -> Step:
    listing = f"kv/{r.choice([*KEYS, ''])}?{r.one('recurse', 'keys', 'keys&separator=/', 'keys&separator=b')}"
    return read(r.one(listing, "kv/" + r.choice(KEYS), f"kv/{r.choice(KEYS)}?raw"), "kv")


def session_create(r: Dice) -> Step:
    body: Json = (
        {"Node": r.choice(NODES), "LockDelay": r.one("0s", "0s", "50s"), "NodeChecks": r.one([], [], r.few(CHECKS))}
        | r.some(0.3, Name="s", Behavior=r.one("release", "delete"), TTL="600s")
        | r.some(0.15, ServiceChecks=[{"ID": r.choice(CHECKS)}])
        | r.some(0.05, Checks=r.few(CHECKS))
    )
    if r.chance(0.1):
        # Only an agent's node has the default session check, `serfHealth`.
        body = {"Node": r.one(SERVER, *NODES), "LockDelay": "0s"} | r.some(0.7, Checks=r.few([*CHECKS, "serfHealth"]))
    return write("session create", "PUT", "session/create", body)


def session_change(r: Dice) -> Step:
    verb = r.one("destroy", "renew")
    return write("session " + verb, "PUT", f"session/{verb}/{r.created('S')}")


def session_read(r: Dice) -> Step:
    return read(r.one("session/list", f"session/node/{r.choice(NODES)}", f"session/info/{r.created('S')}"))


def kv_operation(r: Dice) -> Json:
    key = r.choice(KEYS)
    verb = r.one(
        *("set", "set", "cas", "lock", "unlock", "delete", "delete-tree", "delete-cas"),
        *("get", "get-or-empty", "get-tree", "check-index", "check-session", "check-not-exists"),
    )
    fields: Json = {"Verb": verb, "Key": key}
    if verb in ("set", "cas", "lock", "unlock"):
        fields |= {"Value": base64.b64encode(r.one(b"1", b"2")).decode()} | r.some(0.4, Flags=3)
    if verb in ("cas", "check-index", "delete-cas"):
        fields["Index"] = r.index("kv/" + key)
    if verb in ("lock", "unlock", "check-session"):
        fields["Session"] = r.created("S")
    return {"KV": fields}


def catalog_operation(r: Dice) -> Json:
    node, name, verb = r.choice(NODES), r.choice(SERVICES), r.one("set", "set", "get", "delete", "cas", "delete-cas")
    a_node = {"Node": node, "Address": "10.0.0.3", "ModifyIndex": r.index("catalog/node/" + node)} | r.some(0.4, ID=r.choice(NODE_IDS))
    a_service = {"ID": name, "Service": r.one(name, name, "db")} | r.some(0.4, Port=82, Tags=["y"], ModifyIndex=1)
    return r.one(
        {"Node": {"Verb": verb, "Node": a_node}},
        {"Service": {"Verb": verb, "Node": node, "Service": a_service}},
        {"Check": {"Verb": verb, "Check": check(r, node) | {"Node": node}}},
    )


def transaction(operations: list[Json]) -> Step:
    verbs = [f"{table} {fields['Verb']}" for operation in operations for table, fields in operation.items()]
    return write("txn " + ", ".join(verbs), "PUT", "txn", operations)


def kv_transaction(r: Dice) -> Step:
    return transaction([kv_operation(r) for _ in range(r.one(1, 1, 2, 3))])


def mixed_transaction(r: Dice) -> Step:
    return transaction([r.weighted((3, catalog_operation), (1, kv_operation))(r) for _ in range(r.one(1, 1, 2, 3))])


def query_write(r: Dice) -> Step:
    template = r.some(0.2, Template={"Type": "name_prefix_match"} | r.some(0.5, Regexp="^q(.*)$", RemoveEmptyTags=True))
    names, tags = SERVICES + (["${name.suffix}", "${match(1)}"] if template else []), ["x", "!y", "X"] + (["${match(2)}"] if template else [])
    selection = {"Service": r.choice(names)} | r.some(
        0.2, OnlyPassing=True, Tags=r.few(tags), ServiceMeta={"v": "1"}, NodeMeta={"rack": "1"}, IgnoreCheckIDs=r.few(CHECKS), Connect=True
    )
    body = {"Service": selection} | template | r.some(0.7, Name=r.choice(QUERIES)) | r.some(0.15, Session=r.created("S"), DNS={"TTL": "7s"})
    body |= r.some(0.2, Token=MANAGEMENT_TOKEN)
    return r.weighted(
        (3, write("query create", "POST", "query", body)),
        (1, write("query update", "PUT", "query/" + r.created("Q"), body)),
        (1, write("query delete", "DELETE", "query/" + r.created("Q"))),
    )


def query_read(r: Dice) -> Step:
    name = r.choice([*QUERIES, "qweb", "qqdb", "$Q0"])
    return r.weighted(
        (1, read("query")),
        (1, read("query/" + r.created("Q"), "query by ID")),
        (1, read(f"query/{name}/explain", "query explain")),
        (4, read(f"query/{name}/execute", "query execute")),
    )


def catalog(r: Dice) -> Step:
    return r.weighted((6, register), (2, deregister), (4, mixed_transaction), (1, session_create), (1, session_read), (10, catalog_read))(r)


def kv(r: Dice) -> Step:
    writes = (6, kv_put), (2, kv_delete), (5, kv_transaction), (4, session_create), (2, session_change), (3, register_valid), (1, deregister)
    return r.weighted(*writes, (8, kv_read), (3, session_read))(r)


def queries(r: Dice) -> Step:
    return r.weighted((5, register_valid), (5, query_write), (2, session_create), (1, session_change), (1, deregister), (10, query_read))(r)


STATE = [
    read("kv/?recurse", "kv"),
    read("session/list"),
    read("query"),
    read("catalog/nodes"),
    read("catalog/services"),
    read("health/state/any"),
    *(read("catalog/node-services/" + node) for node in NODES),
]
