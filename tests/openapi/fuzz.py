"""Sends requests that schemathesis generates to a development agent, and checks that no response contradicts the description.

Generated bodies name addresses for checks, joins, peers and identity providers, so the agent runs without a route out.
"""

import base64
import os
import sys
import traceback
from typing import TYPE_CHECKING

import scenario
from conformance import Api
from deployment import isolated
from description import start_agent, strict_document
from hypothesis import HealthCheck, Phase, given, seed, settings, strategies
from schemathesis import GenerationMode
from schemathesis.core.failures import FailureGroup

if TYPE_CHECKING:
    from schemathesis import Case

EXAMPLES = int(os.environ.get("PRAETOR_OPENAPI_EXAMPLES", "3"))
"""The number of valid requests per operation, and also of invalid ones."""
SEED = int(os.environ.get("PRAETOR_OPENAPI_SEED", "1"))

EXCLUDED = {
    "agent_leave": "ends the agent",
    "agent_monitor": "streams for ever",
    "agent_metrics_stream": "streams for ever",
}
NEVER_SUCCEED = {
    "agent_force_leave": "needs a failed member",
    "auth_oidc_callback": "needs an identity provider",
    "auth_oidc_url": "needs an identity provider",
    "operator_release_external_checks": "needs a checker, which would connect to generated addresses",
    "operator_accept_primary": "needs a secondary datacenter",
    "replication_enable": "needs a secondary datacenter",
    "replication_disable": "needs a secondary datacenter",
    "operator_remove_peer": "needs a second server",
    "operator_transfer_leader": "needs a second server",
}
NARROWING = {"dc", "partition", "ns", "peer", "node-name", "filter"}
"""Query parameters whose random values would filter out the data that `scenario.py` created."""
SETTINGS = {
    "acl": {"enabled": True, "default_policy": "deny"},
    "encrypt": base64.b64encode(bytes(32)).decode(),
    "telemetry": {"prometheus_retention_time": "1m"},
}


def has_invalid_input(api: Api, name: str) -> bool:
    """Whether an invalid query or body exists for this operation, given its schemas."""
    operation = api.operations[name]
    is_typed = any(parameter.definition["schema"] != {"type": "string"} for parameter in operation.query)
    return is_typed or any(body.media_type == "application/json" for body in operation.body)


def fuzz(api: Api, name: str, mode: GenerationMode) -> None:
    """Fuzzes one operation. Half of the requests target the scenario's objects, since random names rarely exist."""
    operation = api.operations[name]
    parameters = {parameter.name for parameter in operation.query}

    # Any string is a valid path parameter, so a search for invalid ones would be wasted.
    path = api.paths.get(name, {parameter.name: "x" for parameter in operation.path_parameters})
    cases = operation.as_strategy(mode, path_parameters=path if mode == GenerationMode.NEGATIVE and path else None)

    @seed(SEED)
    @settings(max_examples=EXAMPLES, database=None, deadline=None, phases=[Phase.generate], suppress_health_check=list(HealthCheck))
    @given(cases, strategies.booleans())
    def send(case: Case, existing: bool) -> None:
        query = dict(case.query or {})
        # `mesh_proxy_configuration` always gets an existing proxy, because the agent waits 10 s for an unknown one.
        if existing or name == "mesh_proxy_configuration":
            case.path_parameters = path
            query = {key: value for key, value in query.items() if key not in NARROWING}
        # `watch=sse` streams for ever, and a blocking query waits for minutes.
        if "sse" in str(query.get("watch")):
            del query["watch"]
        if "wait" in parameters and ("index" in query or "hash" in query):
            query["wait"] = "1ms"
        case.query = query
        try:
            api.send(case)
        except (AssertionError, FailureGroup) as failure:
            # Record instead of raising: Hypothesis would replay the request, and call it flaky if the first attempt changed the
            # state.
            failures.append(f"{name}: {case.as_curl_command()[:1500]}\n{''.join(traceback.format_exception(failure, limit=0))[:2500]}")

    failures: list[str] = []
    send()
    assert not failures, failures[0]


def read_back(api: Api) -> None:
    """Reads what the generated requests have stored."""
    for name, operation in api.operations.items():
        if operation.method == "get" and name in api.paths:
            api.send(operation.Case(path_parameters=api.paths[name]))
    for kind in strict_document()["components"]["schemas"]["ConfigEntry"]["discriminator"]["mapping"]:
        api("config_list", kind=kind)
    api("kv_get", key="", query={"recurse": "true"})


def main() -> None:
    with isolated("praetor") as deployment:
        # Hide the host's Unix sockets in /run, which a network namespace does not isolate.
        deployment.run("mount -t tmpfs tmpfs /run")
        os.chdir(deployment.dir)
        api = Api(start_agent(deployment, scenario.NODE, "127.0.0.1", SETTINGS))
        for name in EXCLUDED:
            del api.operations[name], api.statuses[name]
        scenario.play(api, deployment, start_agent(deployment, "two", "127.0.0.2", {"datacenter": "other"}))

        failures = []
        # Run reads first and deletions last, so that every operation still finds the scenario's data.
        order = ["get", "post", "put", "delete"]
        for name in sorted(api.operations, key=lambda name: order.index(api.operations[name].method)):
            for mode in GenerationMode if has_invalid_input(api, name) else [GenerationMode.POSITIVE]:
                try:
                    fuzz(api, name, mode)
                except AssertionError as failure:
                    failures.append(str(failure))

        # Check that the ACL token still works. If a generated request broke it, later operations tested only the 403 path.
        api("kv_put", b"", key="still-alive")
        read_back(api)
        log = (deployment.dir / f"{scenario.NODE}.log").read_text(errors="replace")
        assert "panicked" not in log, "the agent panicked"
        unsuccessful = {name for name, statuses in api.statuses.items() if min(statuses) >= 300}
        failures += [f"{name} never succeeded: add it to scenario.py" for name in unsuccessful - set(NEVER_SUCCEED)]
        total = sum(statuses.total() for statuses in api.statuses.values())
        successes = sum(count for statuses in api.statuses.values() for status, count in statuses.items() if status < 300)
        print(f"{total} requests to {len(api.operations)} operations; {successes} succeeded; none did for {sorted(unsuccessful)}")
    sys.exit("\n\n".join(failures) or None)


if __name__ == "__main__":
    main()
