"""Minimized episodes that exposed a bug, and that a few seeds are unlikely to reproduce."""

from area_acl import ACCESSORS, SECRETS
from area_catalog import transaction
from steps import MANAGEMENT_TOKEN, NODE_IDS, Json, Step, read, write


def with_token(rules: str, *steps: Step, **grants: Json) -> list[Step]:
    token = {"AccessorID": ACCESSORS[0], "SecretID": SECRETS[0], "Policies": [{"Name": "p1"}]} | grants
    setup = [write("policy", "PUT", "acl/policy", {"Name": "p1", "Rules": rules}), write("token", "PUT", "acl/token", token)]
    return setup + [step._replace(token=SECRETS[0]) for step in steps]


def register(node: str = "n1", **fields: Json) -> Step:
    return write("register", "PUT", "catalog/register", {"Node": node, "Address": "10.0.0.1"} | fields)


def entry(kind: str, name: str, **fields: Json) -> Step:
    return write("write " + kind, "PUT", "config", {"Kind": kind, "Name": name} | fields)


def query(**fields: Json) -> Step:
    return write("query create", "POST", "query", {"Service": {"Service": "web"}, "Token": MANAGEMENT_TOKEN} | fields)


NODE = [{"NodeName": "n1", "Datacenter": "dc1"}]
EXPLAIN = read("query/q/explain", "query explain")
ALLOW_ALL = write("intention put", "PUT", "connect/intentions/exact?source=web&destination=*", {"Action": "allow"})
RENAME = {"Node": {"Verb": "set", "Node": {"Node": "n2", "Address": "10.0.0.2", "ID": NODE_IDS[0]}}}
FAILING_RENAME = transaction(
    [
        RENAME,
        {"KV": {"Verb": "check-index", "Key": "a", "Index": 1}},
        {"Check": {"Verb": "set", "Check": {"CheckID": "c1", "Name": "check", "Node": "n2", "ServiceID": "db"}}},
    ]
)

EPISODES: list[list[Step]] = [
    [query(Name="q"), *with_token('query "q" { policy = "read" }', EXPLAIN)],
    [query(Template={"Type": "name_prefix_match"}), *with_token("", EXPLAIN)],
    [write("kv put", "PUT", "kv/a", "1"), *with_token("", transaction([{"KV": {"Verb": "check-index", "Key": "a", "Index": 1}}]))],
    [ALLOW_ALL, *with_token('service "db" { policy = "read" }', read("config/service-intentions"))],
    with_token('service_prefix "" { policy = "write", intentions = "write" }', ALLOW_ALL, NodeIdentities=NODE),
    [ALLOW_ALL, *with_token('service_prefix "" { policy = "deny" }', read("connect/intentions"), NodeIdentities=NODE)],
    [query(Name="q"), *with_token('acl = "write"', read("query"))],
    with_token('service "db" { policy = "read" }', write("intention delete", "DELETE", "connect/intentions/exact?source=web&destination=db")),
    with_token('acl = "write"', write("policy update", "PUT", "acl/policy/$P0", {"Name": "p1", "Rules": ""})),
    with_token('acl = "write"', write("token update", "PUT", "acl/token/" + ACCESSORS[0], {})),
    [*with_token(""), read("acl/token/" + ACCESSORS[0]), read("acl/token/self"), write("policy delete", "DELETE", "acl/policy/$P0")],
    [register(ID=NODE_IDS[0], Service={"Service": "web"}), register("n2", ID=NODE_IDS[0]), read("catalog/services")],
    [
        register(Service={"Service": "web", "ID": "a"}, Check={"Name": "c2", "ServiceID": "a"}),
        register(Service={"Service": "web", "ID": "b"}, Check={"Name": "c1", "ServiceID": "b"}),
        read("health/checks/web"),
    ],
    [
        register(Service={"Service": "web", "ID": "a", "Port": 80, "TaggedAddresses": {"lan_ipv6": {"Address": "2001:db8::7", "Port": 90}}}),
        Step("DNS service A", "DNS", "web.service.consul", "A"),
        register(Service={"Service": "web", "ID": "b", "Port": 80}),
        Step("DNS service SRV", "DNS", "web.service.consul", "SRV"),
    ],
    [
        entry("service-defaults", "db", Protocol="http"),
        entry("service-resolver", "web", ConnectTimeout="7s"),
        entry("service-splitter", "web", Splits=[{"Weight": 100, "Service": "db"}]),
        write("POST discovery-chain", "POST", "discovery-chain/web", {"OverrideProtocol": "tcp"}),
    ],
    [
        write(
            "agent register",
            "PUT",
            "agent/service/register",
            {"Name": "web", "Checks": [{"TTL": "1h", "CheckID": "c1", "Status": status} for status in ("passing", "critical")]},
        ),
        read("agent/checks"),
    ],
    [
        register(Checks=[{"Name": name, "Status": "passing"} for name in ("c1", "serfHealth")]),
        write("session create", "PUT", "session/create", {"Node": "n1", "Checks": ["c1"]}),
        read("session/list"),
        write("deregister", "PUT", "catalog/deregister", {"Node": "n1", "CheckID": "serfHealth"}),
        read("session/list"),
    ],
    [register(ID=NODE_IDS[0], Service={"Service": "db"}), FAILING_RENAME],
    [
        register(ID=NODE_IDS[0], Service={"Service": "db"}),
        *with_token("\n".join(f'{kind}_prefix "" {{ policy = "write" }}' for kind in ("node", "service", "key")), FAILING_RENAME),
    ],
    [
        register(ID=NODE_IDS[0], Service={"Service": "db"}, Check={"Name": "serfHealth", "Status": "passing"}),
        transaction([{"Check": {"Verb": "delete", "Check": {"Node": "n1", "CheckID": "serfHealth"}}}, RENAME]),
        read("catalog/services"),
    ],
]
