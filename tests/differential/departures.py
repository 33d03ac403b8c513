"""Recognizes deliberate differences from Consul that depend on earlier requests, which `known.txt` rules cannot see."""

import json
import re
from typing import TYPE_CHECKING
from urllib.parse import parse_qs, urlsplit

from steps import NODE_IDS

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

    from steps import Json, Step


def bodies(steps: list[Step], *labels: str) -> Iterator[Json]:
    return (json.loads(step.body or "") for step in steps if step.label.startswith(labels))


def entries(steps: list[Step], kind: str) -> Iterator[Json]:
    return bodies(steps, "write " + kind, "cas " + kind)


def registered(steps: list[Step]) -> Iterator[tuple[str, Json, list[Json]]]:
    """The node, service and checks of every registration."""
    for step in steps:
        for body in bodies([step], "register"):
            yield body["Node"], body.get("Service"), [body.get("Check", {}), *body.get("Checks", [])]
        for body in bodies([step], "agent register"):
            service = body | {"Service": body["Name"]}
            yield "", service, [{"ServiceID": body.get("ID", body["Name"])}] if {"Check", "Checks"} & body.keys() else []
        for body in bodies([step], "agent check register"):
            yield "", None, [body]
        if step.label == "agent maintenance":
            yield "", None, [{"ServiceID": urlsplit(step.path).path.rpartition("/")[2]}]
        for operation in (operation for body in bodies([step], "txn") for operation in body):
            if fields := operation.get("Service"):
                yield fields["Node"], fields["Service"], []
            elif fields := operation.get("Check"):
                yield fields["Check"]["Node"], None, [fields["Check"]]


def a_service_with_checks_changed(steps: list[Step]) -> bool:
    versions: dict[tuple[str, str], set[str]] = {}
    checked = set()
    for node, service, checks in registered(steps):
        if service:
            instance = node, service.get("ID", service["Service"])
            versions.setdefault(instance, set()).add(json.dumps([service["Service"], service.get("Tags")]))
            if instance in checked and len(versions[instance]) > 1:
                return True
        checked |= {(node, check.get("ServiceID")) for check in checks}
    return False


def a_gateway_had_a_wildcard(steps: list[Step]) -> bool:
    listeners = [listener for entry in entries(steps, "ingress-gateway") for listener in entry["Listeners"]]
    return any(service["Name"] == "*" for holder in [*listeners, *entries(steps, "terminating-gateway")] for service in holder["Services"])


def a_terminating_gateway_was_written(steps: list[Step]) -> bool:
    return any(entries(steps, "terminating-gateway"))


def subject(step: Step) -> str:
    """The name of the config entry or discovery chain that a step writes or reads."""
    return str(json.loads(step.body or "{}").get("Name", urlsplit(step.path).path.rpartition("/")[2]))


def the_service_may_have_left_the_mesh(steps: list[Step]) -> bool:
    name, instances = subject(steps[-1]), [service for _, service, _ in registered(steps) if service]
    in_mesh = {s["Proxy"].get("DestinationServiceName") for s in instances if "Proxy" in s} | {s["Service"] for s in instances if "Connect" in s}
    linked = {service["Name"] for entry in entries(steps, "terminating-gateway") for service in entry["Services"]}
    deletions = [step for step in steps if step.method == "DELETE"]
    return name in in_mesh or bool({name, "*"} & linked) or any(name in step.path or step.label == "intention delete by ID" for step in deletions)


def a_mesh_instance_was_registered_again_after_a_deregistration(steps: list[Step]) -> bool:
    """Consul may have released the service's virtual IP between the two registrations."""

    def in_mesh(part: list[Step]) -> set[str]:
        return {json.dumps([node, service], sort_keys=True) for node, service, _ in registered(part) if service and {"Proxy", "Connect"} & service.keys()}

    return any(in_mesh(steps[:n]) & in_mesh(steps[n + 1 :]) for n, step in enumerate(steps) if step.label == "deregister" or "delete" in step.label)


def a_wildcard_was_exported(steps: list[Step]) -> bool:
    return any(service["Name"] == "*" for entry in entries(steps, "exported-services") for service in entry["Services"])


def an_instance_had_a_host_name_and_a_tagged_address(steps: list[Step]) -> bool:
    return any(service and service.get("Address") == "host.example" and "TaggedAddresses" in service for _, service, _ in registered(steps))


def the_read_is_of_passing_instances(steps: list[Step]) -> bool:
    return "passing=" in steps[-1].path


def two_instances_had_one_endpoint(steps: list[Step]) -> bool:
    instances = {(s.get("ID", s["Service"]), node, s["Service"], s.get("Address"), s.get("Port")) for node, s, _ in registered(steps) if s}
    return len({instance[1:] for instance in instances}) < len(instances)


def a_nodes_id_got_another_name(steps: list[Step]) -> bool:
    return any(known in (steps[-1].body or "") and known in (step.body or "") for known in NODE_IDS for step in steps[:-1])


def the_index_is_fixed(steps: list[Step]) -> bool:
    return steps[-1].path.endswith(("cas=0", "cas=1"))


def a_template_duplicated_an_identity(steps: list[Step]) -> bool:
    """Whether `db`, the only service whose identities list datacenters, got both an identity and a templated policy."""
    return all(any(text in (step.body or "") for step in steps) for text in ('"ServiceName": "db"', '"TemplateVariables": {"Name": "db"}'))


def a_session_had_a_lock_delay(steps: list[Step]) -> bool:
    return any(body["LockDelay"] != "0s" for body in bodies(steps, "session create"))


def the_transaction_may_meet_a_lock_delay(steps: list[Step]) -> bool:
    return "KV lock" in steps[-1].label and a_session_had_a_lock_delay(steps)


def a_destination_was_written(steps: list[Step]) -> bool:
    return any("Destination" in entry for entry in entries(steps, "service-defaults"))


def a_peer_was_a_failover_target(steps: list[Step]) -> bool:
    return any('"Peer"' in json.dumps(entry.get("Failover")) for entry in entries(steps, "service-resolver"))


def a_failover_may_redirect_back(steps: list[Step]) -> bool:
    resolvers = list(entries(steps, "service-resolver"))
    redirects = [entry["Name"] for entry in resolvers if "Redirect" in entry]
    return any(f'"{source}"' in json.dumps(entry.get("Failover")) for entry in resolvers for source in redirects)


def a_failover_may_be_unused(steps: list[Step]) -> bool:
    split = {entry["Name"] for entry in entries(steps, "service-splitter")}
    return any(subset != "*" or entry["Name"] in split for entry in entries(steps, "service-resolver") for subset in entry.get("Failover", {}))


def a_chain_reached_the_service_through_another(steps: list[Step], chain: str | None = None) -> bool:
    """The discovery `chain` named in the error must lead to the service whose entry was written."""
    written = subject(steps[-1])
    earlier = [entry for kind in ("service-router", "service-splitter", "service-resolver", "ingress-gateway") for entry in entries(steps[:-1], kind)]

    def callers(service: str) -> set[str]:
        return {entry["Name"] for entry in earlier if re.search(f'"(Service|Name)": "{service}"', json.dumps(entry))} - {service, written}

    reaching = callers(written)
    is_distant = any(callers(service) for service in reaching)
    while further := {caller for service in reaching for caller in callers(service)} - reaching:
        reaching |= further
    return is_distant and chain in {*reaching, None}


def a_distant_chain_used_the_subset(steps: list[Step], service: str, subset: str) -> bool:
    """The `service` named in the error must be the written service, or be reachable through its config entries."""
    written = subject(steps[-1])
    chain_entries = [entry for kind in ("service-router", "service-splitter", "service-resolver") for entry in entries(steps, kind)]
    is_reached = service == written or any(entry["Name"] == written and f'"Service": "{service}"' in json.dumps(entry) for entry in chain_entries)
    return is_reached and f'"ServiceSubset": "{subset}"' in json.dumps(chain_entries) and a_chain_reached_the_service_through_another(steps)


def an_intention_was_put(steps: list[Step]) -> bool:
    return any(step.label == "intention put" for step in steps)


def an_instance_had_another_id(steps: list[Step]) -> bool:
    return any(service and service.get("ID", service["Service"]) != service["Service"] for _, service, _ in registered(steps))


def the_registration_repeats_its_node(steps: list[Step]) -> bool:
    *earlier, last = bodies(steps, "register")
    given = {name: last[name] for name in ("Node", "Address", "ID", "TaggedAddresses", "NodeMeta") if name in last}
    has_node_check = any(check and "ServiceID" not in check for _, _, checks in registered(steps[-1:]) for check in checks)
    return not has_node_check and any(given.items() <= body.items() for body in earlier)


def the_registration_may_replace_a_check_or_a_sidecar(steps: list[Step]) -> bool:
    earlier = "".join(step.body or "" for step in steps[:-1] if step.label.endswith("register") or step.label.startswith("txn "))
    return "SidecarService" in earlier or any(check in earlier for check in re.findall(r'"c\d"', steps[-1].body or ""))


def the_session_has_only_checks(steps: list[Step]) -> bool:
    return any("NodeChecks" not in body and "serfHealth" not in body.get("Checks", ["serfHealth"]) for body in bodies(steps[-1:], "session create"))


def a_query_ignored_checks(steps: list[Step]) -> bool:
    return any("IgnoreCheckIDs" in body["Service"] for body in bodies(steps, "query create", "query update"))


def the_splits_have_headers(steps: list[Step]) -> bool:
    return "RequestHeaders" in (steps[-1].body or "")


# The conditions for `# Only after:` in `known.txt`. Each receives the steps and the named groups of its rule.
CONDITIONS: dict[str, Callable[..., bool]] = {
    "a service with checks changed": a_service_with_checks_changed,
    "a gateway had a wildcard": a_gateway_had_a_wildcard,
    "a terminating gateway was written": a_terminating_gateway_was_written,
    "the service may have left the mesh": the_service_may_have_left_the_mesh,
    "a mesh instance was registered again after a deregistration": a_mesh_instance_was_registered_again_after_a_deregistration,
    "a wildcard was exported": a_wildcard_was_exported,
    "an instance had a host name and a tagged address": an_instance_had_a_host_name_and_a_tagged_address,
    "a read of passing instances": the_read_is_of_passing_instances,
    "two instances had one endpoint": two_instances_had_one_endpoint,
    "a node's ID got another name": a_nodes_id_got_another_name,
    "a template duplicated an identity with datacenters": a_template_duplicated_an_identity,
    "a session had a lock delay": a_session_had_a_lock_delay,
    "a transaction's lock beside a lock delay": the_transaction_may_meet_a_lock_delay,
    "a destination was written": a_destination_was_written,
    "a peer was a failover target": a_peer_was_a_failover_target,
    "a failover beside a redirect": a_failover_may_redirect_back,
    "a failover may be unused": a_failover_may_be_unused,
    "a chain reached the service through another": a_chain_reached_the_service_through_another,
    "a distant chain used the subset": a_distant_chain_used_the_subset,
    "an intention was put": an_intention_was_put,
    "an instance had another ID than its name": an_instance_had_another_id,
    "a registration that repeats its node": the_registration_repeats_its_node,
    "a registration with a used check ID, or beside a sidecar": the_registration_may_replace_a_check_or_a_sidecar,
    "a session with only `Checks`": the_session_has_only_checks,
    "a query ignored checks": a_query_ignored_checks,
    "a check-and-set with a fixed index": the_index_is_fixed,
    "splits with headers": the_splits_have_headers,
}


def pair_of(step: Step) -> tuple[str, str] | None:
    """The source and destination of a request to `intentions/exact`."""
    url = urlsplit(step.path)
    query = parse_qs(url.query)
    return (query["source"][0], query["destination"][0]) if url.path.endswith("/intentions/exact") else None


def has_checks_but_no_node_checks(step: Step, _earlier: list[Step]) -> bool:
    return any("Checks" in body and body.get("NodeChecks") == [] for body in bodies([step], "session create"))


def takes_a_suffix_in_another_case(step: Step, earlier: list[Step]) -> bool:
    def prefixes(steps: list[Step]) -> set[str]:
        return {body.get("Name", "") for body in bodies(steps, "query create", "query update") if body["Service"]["Service"] == "${name.suffix}"}

    return "Q" in prefixes([step]) or (step.path.startswith("/v1/query/Q/") and "q" in prefixes(earlier))


def drops_a_sidecars_port(step: Step, earlier: list[Step]) -> bool:
    def sidecars(steps: list[Step], *, with_port: bool) -> set[str]:
        parents = (body for body in bodies(steps, "agent register") if "Connect" in body)
        return {body.get("ID", body["Name"]) for body in parents if ("Port" in body["Connect"]["SidecarService"]) == with_port}

    return any(name in sidecars(earlier, with_port=True) for name in sidecars([step], with_port=False))


def has_the_name_of_a_peers_source(step: Step, earlier: list[Step]) -> bool:
    sources = ((source, entry) for entry in entries(earlier, "service-intentions") for source in entry["Sources"])
    return any("Peer" in source and (source["Name"], entry["Name"]) == pair_of(step) for source, entry in sources)


def writes_beside_an_intention_with_an_id(step: Step, earlier: list[Step]) -> bool:
    pair = pair_of(step)
    return pair is not None and not step.is_read and any(body["DestinationName"] == pair[1] for body in bodies(earlier, "intention create"))


# Requests to skip, by compatibility page row. After them, the states would differ more than `known.txt` can describe.
LEFT_OUT: dict[str, Callable[[Step, list[Step]], bool]] = {
    "`Checks` of a session": has_checks_but_no_node_checks,
    "`${name.suffix}` in a query template": takes_a_suffix_in_another_case,
    "A sidecar's port": drops_a_sidecars_port,
    "`intentions/exact` and peers": has_the_name_of_a_peers_source,
    "Intentions that have an ID": writes_beside_an_intention_with_an_id,
}


def comparable_steps(steps: list[Step]) -> list[Step]:
    kept: list[Step] = []
    for step in steps:
        if not any(is_left_out(step, kept) for is_left_out in LEFT_OUT.values()):
            kept.append(step)
    return kept
