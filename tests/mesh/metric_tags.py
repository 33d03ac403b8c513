"""The bootstrap's stats tags give the same Envoy metric names and labels as the stats tags of release 0.2.0."""

import itertools
import json
import subprocess
from pathlib import Path

from cases import case
from datacenter import Datacenter, Json, ask, free_port

RELEASED: list[Json] = json.loads(Path(__file__).with_name("metric_tags_0.2.0.json").read_text())
PREFIXES = ("", "f8f8f8f8~", "passthrough~", "failover-target~0~", "exported~")
ROUTINGS = ("internal", "internal-v1", "external", "query")
DOMAIN = "11111111-2222-3333-4444-555555555555.consul"


def cluster_names() -> list[str]:
    """Cluster names with every number of labels, including labels that the tag expressions match on."""
    names = []
    for length in range(1, 7):
        labels = list("abcdef"[:length])
        names += [prefix + ".".join([*labels, routing, DOMAIN]) for prefix, routing in itertools.product(PREFIXES, ROUTINGS)]
        # With more than five labels, a name component itself contains dots, and a `consul` label in it is ambiguous.
        for at, word in itertools.product(range(length if length <= 5 else 0), ("consul", "internal", "external")):
            names.append(".".join([*labels[:at], word, *labels[at + 1 :], "internal", DOMAIN]))
    return [*names, "local_app", "server.dc2.consul", "one.server.dc1.consul"]


def series(dc: Datacenter, name: str, tags: list[Json]) -> set[str]:
    admin = free_port()
    kept = [{"suffix": suffix} for suffix in (".upstream_cx_total", ".circuit_breakers.default.cx_open")]
    bootstrap = {
        "admin": {"address": {"socket_address": {"address": "127.0.0.1", "port_value": admin}}},
        "stats_config": {"stats_tags": tags, "stats_matcher": {"inclusion_list": {"patterns": kept}}},
        "static_resources": {"clusters": [{"name": cluster} for cluster in cluster_names()]},
    }
    (dc.dir / f"{name}.json").write_text(json.dumps(bootstrap))
    dc.run(name, [str(dc.programs.envoy), "-c", f"{name}.json", "--disable-hot-restart", "--concurrency", "1", "-l", "warning"])
    dc.ends(admin, 200, "/ready")
    return set(ask(admin, "/stats/prometheus").text.splitlines())


@case(isolated=True, proxies="envoy")
def metric_labels_are_the_released_ones(dc: Datacenter) -> None:
    dc.put("/v1/agent/service/register", {"Name": "web", "Port": 80, "Connect": {"SidecarService": {}}})
    command = [str(dc.programs.praetor), "connect", "envoy", "-bootstrap", "-sidecar-for", "web", f"-http-addr=127.0.0.1:{dc.http}"]
    tags = [tag for tag in json.loads(subprocess.check_output(command, env={}))["stats_config"]["stats_tags"] if "regex" in tag]
    assert [tag for tag in tags if "upstream" in tag["tag_name"]] == [tag for tag in RELEASED if "upstream" in tag["tag_name"]]
    released, current = series(dc, "released", RELEASED), series(dc, "current", tags)
    assert len(released) > len(cluster_names())
    assert released == current, sorted(released ^ current)[:6]
