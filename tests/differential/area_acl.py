"""Generates requests for ACL objects, and tokens with random rules for the requests of other API areas."""

from area_entries import GATEWAYS
from steps import AGENTS, KEYS, NODES, SERVICES, Dice, Json, Step, fixed_id, read, write

POLICIES = ["p1", "p2", "p3", "p4"]
ROLES = ["r1", "r2", "r3"]
SECRETS = [fixed_id(0x70000001), fixed_id(0x70000002)]
ACCESSORS = [fixed_id(0x80000001), fixed_id(0x80000002)]
PUBLIC_KEY = """-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEmoq3DA5DUFQx0l4tmt8FjXFmu3T1
cTUdE4SnAGYKnc/f6QMkI/JXP6JeTeLG8f5GFizZs1d2vJrwl+xHUpMFTw==
-----END PUBLIC KEY-----"""
NAMED_RESOURCES = {
    "key": KEYS,
    "node": NODES + AGENTS,
    "service": [*SERVICES, *GATEWAYS, "web-proxy", "web-sidecar-proxy"],
    "session": NODES,
    "query": ["q", "qq"],
    "agent": AGENTS,
}


def rules(r: Dice) -> str:
    """Generates the rules of a random, valid ACL policy."""
    blocks = {}
    for _ in range(r.randint(3, 9)):
        resource = r.choice([*NAMED_RESOURCES, "service", "service", "node"])
        name = r.choice(NAMED_RESOURCES[resource])
        head = r.one(f'{resource} "{name}"', f'{resource}_prefix "{name[: r.randint(0, 2)]}"', f'{resource}_prefix ""')
        level = r.weighted((2, "read"), (4, "write"), (1, "deny"), (int(resource == "key"), "list"))
        intentions = f', intentions = "{r.one("read", "write", "deny")}"' if resource == "service" and r.chance(0.3) else ""
        blocks[head] = f'{head} {{ policy = "{level}"{intentions} }}'
    unnamed = r.some(0.25, **{resource: r.one("read", "write", "deny") for resource in ("operator", "mesh", "acl")})
    return "\n".join([*blocks.values(), *(f'{resource} = "{level}"' for resource, level in unnamed.items())])


def identities(r: Dice) -> Json:
    # No service has identities both with and without datacenters: see "Duplicate identities" in the compatibility page.
    services = [{"ServiceName": name} | r.some(name == "db", Datacenters=r.few(["dc1", "dc2"])) for name in r.choices(SERVICES, k=r.one(1, 2))]
    nodes = [{"NodeName": name, "Datacenter": r.one("dc1", "dc1", "dc2")} for name in r.choices(NODES, k=r.one(1, 2))]
    template = r.one({"TemplateName": "builtin/dns"}, {"TemplateName": "builtin/service", "TemplateVariables": {"Name": r.choice(SERVICES)}})
    return r.some(0.2, ServiceIdentities=services, NodeIdentities=nodes, TemplatedPolicies=[template])


def links(r: Dice, names: list[str]) -> Json:
    return [{"Name": name} for name in r.choices(names, k=r.randint(1, 3))]


def grants(r: Dice) -> list[Step]:
    """Creates policies, roles, and the tokens of `SECRETS`."""
    # No role links a policy of another datacenter: see "Tokens with several policies" in the compatibility page.
    policies = [{"Name": name, "Rules": rules(r)} | r.some(0.3 * (name == POLICIES[2]), Datacenters=["dc2"]) for name in POLICIES[:3]]
    roles = [{"Name": name, "Policies": links(r, POLICIES[:2])} | identities(r) for name in ROLES[:2]]
    tokens = [
        {"AccessorID": accessor, "SecretID": secret, "Policies": links(r, POLICIES[:3])} | identities(r) | r.some(0.3, Roles=links(r, ROLES[:2]))
        for accessor, secret in zip(ACCESSORS, SECRETS, strict=True)
    ]
    return [write(kind, "PUT", "acl/" + kind, body) for kind, bodies in (("policy", policies), ("role", roles), ("token", tokens)) for body in bodies]


def change(r: Dice, kind: str, letter: str, body: Json) -> Step:
    path = f"acl/{kind.replace(' ', '-')}"
    one = f"{path}/{r.created(letter)}"
    return r.weighted(
        (3, write(kind, "PUT", path, body)),
        (2, write(kind + " update", "PUT", one, body)),
        (1, write(kind + " delete", "DELETE", one)),
        (2, read(one)),
    )


def policy_step(r: Dice) -> Step:
    text = r.weighted((8, rules(r)), (1, ""), (1, 'key "a" { policy = "all" }'), (1, '{"key": {"a": {"policy": "read"}}}'))
    body = {"Name": r.choice([*POLICIES, "P1", "a b"]), "Rules": text} | r.some(0.2, Description="d", Datacenters=r.few(["dc1", "dc2"]))
    return change(r, "policy", "P", body)


def role_step(r: Dice) -> Step:
    policies = r.one(links(r, POLICIES), [{"ID": r.created("P")}])
    return change(r, "role", "R", {"Name": r.choice([*ROLES, "R1"])} | r.some(0.6, Policies=policies, Description="d") | identities(r))


def binding_rule_step(r: Dice) -> Step:
    body = {"AuthMethod": "m1", "BindType": r.one("service", "node", "role", "policy"), "BindName": r.one("web", "${value.name}", "a b", "")}
    return change(r, "binding rule", "B", body | r.some(0.3, Selector=r.one("value.name == web", "name == web"), Description="d"))


def auth_method_step(r: Dice) -> Step:
    config = {"JWTValidationPubKeys": [PUBLIC_KEY]} | r.some(0.7, ClaimMappings={"sub": "name"})
    body = {"Name": "m1", "Type": "jwt", "Config": config} | r.some(0.2, Description="d", MaxTokenTTL="1h", TokenLocality=r.one("local", "global"))
    return r.weighted(
        (3, write("auth method", "PUT", "acl/auth-method", body)),
        (1, write("auth method update", "PUT", "acl/auth-method/m1", body)),
        (1, write("auth method delete", "DELETE", "acl/auth-method/m1")),
        (1, read("acl/auth-method/m1")),
    )


def token_step(r: Dice) -> Step:
    n = r.randrange(3)
    accessor, secret = fixed_id(0x80000001 + n), fixed_id(0x70000001 + r.one(n, n, 0))
    body = r.some(0.5, Policies=links(r, POLICIES), Description="d") | r.some(0.2, Roles=links(r, ROLES), Local=True) | identities(r)
    return r.weighted(
        (3, write("token", "PUT", "acl/token", body | {"AccessorID": accessor, "SecretID": secret} | r.some(0.2, ExpirationTTL=r.one("1h", "1s")))),
        (3, write("token update", "PUT", "acl/token/" + accessor, body | r.some(0.2, SecretID=secret))),
        (1, write("token clone", "PUT", f"acl/token/{accessor}/clone", r.some(0.5, Description="clone"))),
        (1, write("token delete", "DELETE", "acl/token/" + accessor)),
        (2, read(r.options("acl/token/" + accessor, expanded="true"))),
        (1, read("acl/token/self")),
    )


def listing(r: Dice) -> Step:
    return read(
        r.one(
            "acl/policies",
            "acl/policy/name/" + r.choice(POLICIES),
            r.one("acl/roles", "acl/roles?policy=" + r.created("P")),
            "acl/role/name/" + r.choice(ROLES),
            r.one("acl/tokens", "acl/tokens?policy=" + r.created("P"), "acl/tokens?role=" + r.created("R"), "acl/tokens?servicename=web"),
            "acl/auth-methods",
            "acl/binding-rules",
        )
    )


def objects(r: Dice) -> Step:
    return r.weighted((3, policy_step), (3, role_step), (5, token_step), (2, auth_method_step), (2, binding_rule_step), (4, listing))(r)


STATE = [read("acl/" + kind) for kind in ("policies", "roles", "tokens", "auth-methods", "binding-rules")]
