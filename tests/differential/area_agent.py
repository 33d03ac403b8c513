"""Requests for the services and checks of an agent."""

from steps import (
    CHECKS,
    SERVICES,
    STATES,
    TAGS,
    Dice,
    Json,
    Step,
    read,
    with_query,
    write,
)

CHECK_IDS = [*CHECKS, *(f"service:{name}" for name in SERVICES), "service:web:1", "_node_maintenance", "_service_maintenance:web"]


def ttl_check(r: Dice) -> Json:
    return {"TTL": "1h"} | r.some(0.3, CheckID=r.choice(CHECKS), Name="t", Status=r.choice(STATES), Notes="n")


def register(r: Dice) -> Step:
    body = {"Name": r.choice(SERVICES)} | r.some(
        0.3,
        ID=r.choice(SERVICES),
        Port=80,
        Tags=r.few(TAGS),
        Meta={"v": "1"},
        Check=ttl_check(r),
        Checks=[ttl_check(r), ttl_check(r)],
        EnableTagOverride=True,
        Address=r.one("10.1.0.9", "2001:db8::9", "host.example"),
    )
    if "EnableTagOverride" in body:
        # A full sync just before the write keeps the tags that the catalog has for this ID, so other tags would depend on timing.
        body |= {"ID": "override", "Tags": TAGS}
    body |= r.some(0.1, Weights={"Passing": r.one(0, 3), "Warning": 1}, TaggedAddresses={"wan": {"Address": "192.0.2.9", "Port": 90}})
    # Give the sidecar a TTL check, because the default sidecar checks could change their status at any time.
    body |= r.some(0.1, Connect={"SidecarService": {"Check": {"TTL": "1h"}} | r.some(0.3, Port=21500, Tags=["s"])})
    return write("agent register", "PUT", r.options("agent/service/register", replace_existing_checks="true"), body)


def change(r: Dice) -> Step:
    service, check = r.choice(SERVICES), r.choice(CHECK_IDS)
    definition = ttl_check(r) | {"Name": r.choice(CHECKS)} | r.some(0.4, ID=r.choice(CHECKS), ServiceID=service)
    maintenance = {"enable": r.one("true", "false"), "reason": r.one("", "x")}
    return r.one(
        write("agent deregister", "PUT", "agent/service/deregister/" + service),
        write("agent check register", "PUT", "agent/check/register", definition),
        write("agent check deregister", "PUT", "agent/check/deregister/" + check),
        write("agent check update", "PUT", "agent/check/update/" + check, {"Status": r.choice(STATES), "Output": "o"}),
        write("agent check pass", "PUT", r.options(f"agent/check/{r.one('pass', 'warn', 'fail')}/{check}", note="x")),
        write("agent maintenance", "PUT", with_query("agent/service/maintenance/" + service, maintenance)),
        write("agent node maintenance", "PUT", with_query("agent/maintenance", maintenance)),
    )


def agent_read(r: Dice) -> Step:
    service = r.choice(SERVICES)
    return read(
        r.one(
            r.options("agent/services", filter="Port == 80"),
            r.options("agent/checks", filter="Status != critical"),
            "agent/service/" + r.one(service, service + "-sidecar-proxy"),
            "agent/health/service/name/" + service,
            "agent/health/service/id/" + service,
        )
    )


def agent(r: Dice) -> Step:
    return r.weighted((5, register), (7, change), (6, agent_read))(r)


STATE = [read("agent/services"), read("agent/checks")]
