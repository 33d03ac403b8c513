"""Runs the bookshop with real Envoys and Prometheus, and checks the UI's graph, the dashboards and the alert rules.

With `--picture FILE` it takes the README's screenshot instead. `prometheus` and `node` must be on the PATH.
"""

import argparse
import json
import math
import re
import shutil
import subprocess
import sys
import urllib.parse
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from api_gateway import certificate
from datacenter import Datacenter, Json, Programs, ask, free_port, upstream

ROOT = Path(__file__).resolve().parents[2]
INSTANCES = [("frontpage", "v1"), ("details", "v1"), ("reviews", "v1"), ("reviews", "v2"), ("reviews", "v3"), ("ratings", "v1")]
UPSTREAMS = {"frontpage": ["details", "reviews"], "reviews": ["ratings"]}
TELEMETRY = 'telemetry { prometheus_retention_time = "5m" disable_hostname = true }'


def bookshop(dc: Datacenter) -> tuple[int, list[int]]:
    """Starts the application. Returns the gateway's port and the metrics ports of all proxies."""
    dc.entry("proxy-defaults", "global", Config={"protocol": "http", "envoy_stats_flush_interval": "1s"})
    versions = {"v1": 50, "v2": 30, "v3": 20}
    dc.entry("service-resolver", "reviews", Subsets={v: {"Filter": f"Service.Meta.version == {v}"} for v in versions})
    dc.entry("service-splitter", "reviews", Splits=[{"Weight": weight, "ServiceSubset": v} for v, weight in versions.items()])
    entrance = free_port()
    dc.entry("api-gateway", "gateway", Listeners=[{"Name": "http", "Port": entrance, "Protocol": "http"}])
    dc.entry("http-route", "bookshop", Parents=[{"Kind": "api-gateway", "Name": "gateway"}], Rules=[{"Services": [{"Name": "frontpage"}]}])

    def start(name: str, version: str = "") -> int:
        port, metrics = free_port(), free_port()
        proxy = {"Config": {"envoy_prometheus_bind_addr": f"127.0.0.1:{metrics}"}}
        if name == "gateway":
            dc.put("/v1/agent/service/register", {"Kind": "api-gateway", "Name": name, "Address": "127.0.0.1", "Proxy": proxy})
            dc.proxy(name, "-proxy-id", name)
            return metrics
        upstreams = {called: free_port() for called in UPSTREAMS.get(name, [])}
        command = [sys.executable, str(ROOT / "configs/kubernetes/bookshop/bookshop.py"), name, f"--port={port}", f"--version={version}"]
        dc.run(f"{name}-{version}-app", command + [f"--{called}=127.0.0.1:{at}" for called, at in upstreams.items()])
        listed = [upstream(called, at) for called, at in upstreams.items()]
        dc.service(name, *listed, ident=f"{name}-{version}", port=port, proxy=proxy, Meta={"version": version})
        dc.ends(port, 200, "/health")
        return metrics

    with ThreadPoolExecutor(8) as pool:
        return entrance, list(pool.map(lambda instance: start(*instance), [("gateway", ""), *INSTANCES]))


def second_server(dc: Datacenter) -> int:
    """Adds a read replica with a TLS certificate, without which some server metrics have no value. Returns its HTTP port."""
    http, lan, rpc = (free_port() for _ in range(3))
    certificate(dc.dir, "agent", "server.dc1.consul")
    (dc.dir / "follower.hcl").write_text(
        f"""data_dir = "{dc.dir}/follower"
server = true
read_replica = true
node_name = "follower"
bind_addr = "127.0.0.1"
retry_join = ["127.0.0.1:{dc.lan}"]
ports {{ http = {http} dns = -1 serf_lan = {lan} serf_wan = -1 server = {rpc} grpc_tls = -1 }}
tls {{ defaults {{ cert_file = "{dc.dir}/agent.pem" key_file = "{dc.dir}/agent.key" }} }}
{TELEMETRY}
"""
    )
    dc.agent("follower", "follower")
    return http


def prometheus(dc: Datacenter, port: int, servers: list[int], proxies: list[int]) -> None:
    """Starts Prometheus with the packaged rules."""

    def job(name: str, ports: list[int], **more: Json) -> Json:
        return {"job_name": name, "static_configs": [{"targets": [f"127.0.0.1:{at}" for at in ports]}], **more}

    jobs = [job("servers", servers, metrics_path="/v1/agent/metrics", params={"format": ["prometheus"]}), job("mesh", proxies)]
    # The scrape interval is also the scrape timeout, and a busy machine would exceed a shorter timeout.
    intervals = {"scrape_interval": "2s", "evaluation_interval": "1s"}
    config = {"global": intervals, "rule_files": [f"{ROOT}/packaging/prometheus/*.yml"], "scrape_configs": jobs}
    (dc.dir / "prometheus.yml").write_text(json.dumps(config))
    dc.run("prometheus", [shutil.which("prometheus") or "prometheus", f"--web.listen-address=127.0.0.1:{port}"])


def scrapes(port: int) -> str:
    """Reports successful scrapes per target. `rate()` needs two samples in its window, or the graph loses the edge."""

    def by_target(query: str) -> dict[str, str]:
        answer = ask(port, f"/api/v1/query?{urllib.parse.urlencode({'query': query})}")
        rows = json.loads(answer.text)["data"]["result"] if answer.status == 200 else []
        return {row["metric"]["instance"]: row["value"][1] for row in rows}

    succeeded, attempted = by_target("sum_over_time(up[1h])"), by_target("count_over_time(up[1h])")
    counts = [f"{target} {succeeded.get(target, '?')} of {count}" for target, count in attempted.items()]
    return "successful scrapes: " + (", ".join(counts) or "unknown; Prometheus reports none")


def check_queries(dc: Datacenter, port: int) -> None:
    """Every dashboard query, and every alert's expression without its threshold, returns a number."""

    def api(path: str, **params: str) -> Json:
        answer = ask(port, f"/api/v1/{path}?{urllib.parse.urlencode(params)}")
        assert answer.status == 200, f"{params}: {answer.text}"
        return json.loads(answer.text)["data"]

    def rules() -> dict[str, Json]:
        return {rule["name"]: rule for group in api("rules")["groups"] for rule in group["rules"]}

    def returns_data(query: str) -> bool:
        return any(math.isfinite(float(row["value"][1])) for row in api("query", query=query)["result"])

    queries = []
    for file in sorted(ROOT.glob("packaging/grafana/*.json")):
        dashboard = json.loads(file.read_text())
        found = [target["expr"] for panel in dashboard["panels"] for target in panel["targets"]]
        variables = [variable for variable in dashboard["templating"]["list"] if variable["type"] == "query"]
        # A dashboard variable has values if some series matches its selector and has its label.
        found += [re.sub(r"^label_values\((.*), (\w+)\)$", r"\1 unless on (\2) vector(0)", v["query"]) for v in variables]
        for variable in variables:
            found = [query.replace(f"${variable['name']}", variable["allValue"]) for query in found]
        queries += [query.replace("$__rate_interval", "5m") for query in found]
    assert queries, "there are no dashboards"
    alerts = [name for file in ROOT.glob("packaging/prometheus/*.yml") for name in re.findall(r"- alert: (\w+)", file.read_text())]
    assert sorted(rules()) == sorted(alerts), "Prometheus loads every rule"
    for rule in rules().values():
        query, thresholds = re.subn(r" [<>] [\d.]+$", "", rule["query"])
        assert thresholds == 1, rule["query"]
        queries.append(query)
    dc.until("queries without data", lambda: [query for query in queries if not returns_data(query)], lambda empty: not empty)
    dc.until("rules evaluate", rules, lambda found: all(rule["health"] == "ok" for rule in found.values()))
    # The browser's last step made the service `details` fail.
    dc.until("an alert is raised", lambda: str(rules()["PraetorServiceErrors"]["alerts"]), lambda found: "details answers" in found)


def main() -> None:
    """Runs the monitoring checks, or takes a screenshot."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("praetor", type=Path)
    parser.add_argument("envoy", type=Path)
    parser.add_argument("--modules", type=Path, required=True, help="a directory whose node_modules has puppeteer-core and axe-core")
    parser.add_argument("--browser", default=shutil.which("chromium"))
    parser.add_argument("--picture", type=Path)
    args = parser.parse_args()
    store = free_port()
    ui = f'ui_config {{ enabled = true metrics_provider = "prometheus" metrics_proxy {{ base_url = "http://127.0.0.1:{store}" }} }}'
    with Datacenter(Programs(args.praetor.resolve(), args.envoy.resolve()), more=f"{ui}\n{TELEMETRY}") as dc:
        servers = [dc.http, second_server(dc)]
        entrance, proxies = bookshop(dc)
        prometheus(dc, store, servers, proxies)
        dc.says(entrance, "/", "Served by reviews")
        settings = {"agent": dc.http, "gateway": entrance, "browser": args.browser, "modules": args.modules.resolve(), "picture": args.picture}
        node = subprocess.run(["node", str(Path(__file__).with_name("graph.mjs")), json.dumps(settings, default=str)], check=False)
        assert node.returncode == 0, f"{dc.logs()}\n{scrapes(store)}"
        if not args.picture:
            check_queries(dc, store)


if __name__ == "__main__":
    main()
