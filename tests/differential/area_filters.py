"""Filter expressions on the listings of the catalog and of health."""

from area_catalog import register_valid
from steps import NODES, SERVICES, Dice, Step, read, with_query

# Maps each filter selector to sample values.
type Selectors = dict[str, list[str]]

NODE: Selectors = {
    "Node": NODES,
    "Address": ['"10.0.0.1"', '"10."'],
    "Datacenter": ["dc1"],
    "Meta": ["rack"],
    "Meta.rack": ["1", '"2"'],
    'Meta["rack"]': ["1"],
    "TaggedAddresses": ["wan"],
    "TaggedAddresses.wan": ['"192.0.2.1"'],
}
SERVICE: Selectors = {
    "ID": SERVICES,
    "Service": [*SERVICES, "`^w`"],
    "Kind": ['"connect-proxy"', '""'],
    "Address": ['"10.1.0.9"', '""'],
    "Port": ["80", "0", '"81"'],
    "Tags": ["x", "X", '"y"'],
    "Meta": ["v"],
    "Meta.v": ["1", '""'],
    "Weights.Passing": ["1", "5"],
    "EnableTagOverride": ["true", "false"],
    "Connect.Native": ["true"],
    "TaggedAddresses": ["wan"],
    "TaggedAddresses.wan.Port": ["90"],
    "Proxy.DestinationServiceName": SERVICES,
    "Proxy.Upstreams": ["web"],
    "Proxy.Upstreams.DestinationName": SERVICES,
    "Proxy.Upstreams.LocalBindPort": ["9000"],
}
CHECK: Selectors = {
    "Node": NODES,
    "CheckID": ["c1", "c"],
    "Status": ["passing", "critical"],
    "ServiceID": [*SERVICES, '""'],
    "Output": ['""'],
}


def prefixed(prefix: str, selectors: Selectors) -> Selectors:
    return {prefix + selector: values for selector, values in selectors.items()}


INSTANCE = {name.replace("Meta", "NodeMeta"): values for name, values in NODE.items()} | {
    name.replace("ServiceService", "ServiceName"): values for name, values in prefixed("Service", SERVICE).items()
}
HEALTH = prefixed("Node.", NODE) | prefixed("Service.", SERVICE) | prefixed("Checks.", CHECK) | {"Checks": ["c1"]}
COMPARISONS = (
    *((4, "{s} == {v}"), (1, "{s}=={v}"), (3, "{s} != {v}")),
    *((2, "{v} in {s}"), (1, "{v} not in {s}"), (1, "{s} contains {v}"), (1, "{s} not contains {v}")),
    *((1, "{s} is empty"), (1, "{s} is not empty"), (1, "{s} matches {v}"), (1, "{s} not matches {v}")),
)


def expression(r: Dice, selectors: Selectors, depth: int = 2) -> str:
    if depth and r.chance(0.35):
        form = r.one("{} and {}", "{} or {}", "not {}", "not ({})", "({}) and ({})")
        return form.format(expression(r, selectors, depth - 1), expression(r, selectors, depth - 1))
    selector = r.choice(list(selectors))
    value = r.weighted((12, r.choice(selectors[selector])), (1, r.one("-1", "1.5", "true", "web", '"("')))
    return r.weighted(*COMPARISONS).format(s=r.weighted((30, selector), (1, selector.lower()), (1, selector + ".x")), v=value)


def filtered_read(r: Dice) -> Step:
    name, node = r.choice(SERVICES), r.choice(NODES)
    path, selectors = r.one(
        ("catalog/nodes", NODE),
        ("catalog/services", INSTANCE),
        (f"catalog/service/{name}", INSTANCE),
        (f"catalog/connect/{name}", INSTANCE),
        (f"catalog/node/{node}", SERVICE),
        (f"catalog/node-services/{node}", SERVICE),
        (f"health/service/{name}", HEALTH),
        (f"health/connect/{name}", HEALTH),
        (f"health/checks/{name}", CHECK),
        (f"health/node/{node}", CHECK),
        ("health/state/any", CHECK),
    )
    return read(with_query(path, {"filter": expression(r, selectors)}), "/".join(path.split("/")[:2]) + " with a filter")


def filters(r: Dice) -> Step:
    return r.weighted((1, register_valid), (4, filtered_read))(r)
