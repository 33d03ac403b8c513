"""`migrate finish` with three servers of Consul: the operator's mistakes, and the loss of the command and of Consul's leader."""

import signal

from finish import fails, forward, set_addresses
from pair import ADDRESSES, STEPS, Pair, api, during_reload, request, wait_for

FOLLOWERS = ["old2", "old3"]


def list_servers(pair: Pair, followers: list[str]) -> None:
    set_addresses(pair, [*(f"http://{ADDRESSES[host]}:8500" for host in followers), pair.env["OLD"]])


def stage_limit(pair: Pair, host: str) -> None:
    pair.shell(STEPS["freeze"].replace("/etc/consul.d", f"{host}.d"))


def phase() -> str:
    return str(api("db", "GET", "operator/migration")["Phase"])


def a_failed_client_is_not_gone(pair: Pair) -> None:
    pair.stop("web-sidecar")
    pair.stop("web")
    wait_for("the failure", lambda: api("old", "GET", "health/node/web?filter=CheckID==serfHealth")[0]["Status"] == "critical")
    fails(pair, "Consul clients have failed in dc1")
    pair.shell('consul force-leave -prune -http-addr="$OLD" web')
    wait_for("its removal", lambda: not api("old", "GET", "health/node/web"))


def add_followers(pair: Pair) -> None:
    for host in FOLLOWERS:
        pair.start(host, "old")
    wait_for("three voters", lambda: [one["Voter"] for one in api("old", "GET", "operator/raft/configuration")["Servers"]] == [True] * 3)
    for session in api("old", "GET", "session/node/old"):
        if not session["Name"]:
            api("old", "PUT", f"session/destroy/{session['ID']}")


def a_partial_freeze_stops_no_write(pair: Pair) -> None:
    stage_limit(pair, "old")
    stage_limit(pair, "old2")
    assert "frozen" not in fails(pair, "do not respond at migration.consul_addresses: old2, old3")
    list_servers(pair, FOLLOWERS)
    assert fails(pair, "write_rate of 0: old3").strip().endswith("reload them: old2")
    assert [api("db", "PUT", "kv/value", value) for value in range(3)] == [True] * 3


def goes_on_by_itself(pair: Pair) -> None:
    """The operator has frozen the leader early, and has left out a server."""
    list_servers(pair, ["old2"])
    api("old", "PUT", "agent/reload")
    pair.spawn("finish", 'exec praetor migrate finish -http-addr="$NEW"')
    wait_for("the complaint", lambda: "consul_addresses: old3\nConsul is frozen" in pair.log("finish"))
    pair.stop("finish", signal.SIGKILL)
    assert phase() == "finishing"
    stage_limit(pair, "old3")

    def add_the_server() -> None:
        list_servers(pair, FOLLOWERS)
        wait_for("the end", lambda: phase() == "finished")

    during_reload(pair.root / "old3.d", add_the_server, lambda: pair.stop("old"))


def interrupt(pair: Pair) -> None:
    """`db` runs Praetor, and `web` Consul."""
    forward(pair)
    a_failed_client_is_not_gone(pair)
    add_followers(pair)
    session = api("db", "PUT", "session/create", {})["ID"]
    assert api("db", "PUT", f"kv/lock?acquire={session}") is True
    a_partial_freeze_stops_no_write(pair)
    goes_on_by_itself(pair)
    assert pair.step("finish").startswith("Finished")
    assert api("db", "GET", "kv/value?raw") == 2 and api("db", "GET", "kv/lock")[0]["Session"] == session
    assert api("db", "PUT", "kv/value", 3) is True
    assert all("rate limit" in request(host, "PUT", "kv/value", 4)[1] for host in FOLLOWERS)
