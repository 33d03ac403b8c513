"""Tests catalog sync from Kubernetes to Praetor and back."""

import contextlib
import json
import subprocess
from collections.abc import Iterator, Mapping

from harness import Json, Release, expect, scenario, until


def service(
    name: str, annotations: Mapping[str, str] | None = None, **spec: Json
) -> Json:
    """A Service without a selector that opts in to catalog sync."""
    annotations = {"service-sync": "true", **(annotations or {})}
    return {
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": name,
            "annotations": {
                f"consul.hashicorp.com/{key}": value
                for key, value in annotations.items()
            },
        },
        "spec": {"ports": [{"name": "http", "port": 80}], **spec},
    }


def endpoints(name: str, node: str, ready: Mapping[str, bool]) -> Json:
    """The EndpointSlice of a Service. Nothing connects to its addresses."""
    return {
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
        "addressType": "IPv4",
        "ports": [{"name": "http", "port": 8080}],
        "endpoints": [
            {"addresses": [ip], "nodeName": node, "conditions": {"ready": up}}
            for ip, up in ready.items()
        ],
    }


def wait_for(release: Release, namespace: str, name: str, expected: list[str]) -> None:
    """Waits until a service has the expected instances, each given as `ADDRESS:PORT STATUS`."""

    def probe() -> bool:
        rows = release.api.get(f"/v1/health/service/{name}?ns={namespace}") or []
        found = sorted(
            f"{row['Service']['Address']}:{row['Service']['Port']} {''.join(check['Status'] for check in row['Checks'])}".strip()
            for row in rows
        )
        expect(found == expected, f"{name} has {found}")
        return True

    until(f"{name} has {expected}", probe)


@contextlib.contextmanager
def sync_process(
    release: Release, namespace: str, values: Mapping[str, Json]
) -> Iterator[None]:
    """Runs catalog sync on the host with values of its own, as if it were a release in `namespace`."""
    cluster, api = release.cluster, release.api
    servers = release.config["servers"] | {"hosts": [api.host]}
    if api.tls:
        ca = cluster.scratch / f"{namespace}-ca.pem"
        ca.write_text(
            cluster.secret(release.namespace, f"{release.full_name}-ca-cert", "tls.crt")
        )
        servers["caFile"] = str(ca)
    config = cluster.scratch / f"{namespace}.json"
    config.write_text(
        json.dumps(
            release.config
            | {
                "namespace": namespace,
                "servers": servers,
                "values": {"syncCatalog": values},
            }
        )
    )
    env = cluster.env | {"CONSUL_HTTP_TOKEN": api.token, "POD_NAME": "host"}
    log = config.with_suffix(".log")
    command = [
        str(cluster.programs.praetor_k8s),
        "sync-catalog",
        "--config",
        str(config),
    ]
    with (
        log.open("w") as output,
        subprocess.Popen(command, env=env, stdout=output, stderr=output) as process,
    ):
        try:
            yield
        except Exception:
            print(log.read_text())
            raise
        finally:
            process.terminate()


@scenario
def services_are_registered(release: Release) -> None:
    cluster = release.cluster
    # Pick the Kubernetes node by its address, because other scenarios may have added nodes.
    nodes = cluster.items("default", "nodes")
    node = next(n for n in nodes if cluster.node in json.dumps(n["status"]))["metadata"]["name"]
    with cluster.namespace("sync-services") as ns:
        consul_ns = release.consul_namespace(ns)
        cluster.apply(
            ns,
            service("web", {"service-tags": "blue", "service-meta-team": "shop"}),
            endpoints("web", node, {"192.0.2.1": True, "192.0.2.2": False}),
            service("edge", {"service-name": "sync-edge"}, type="NodePort"),
            endpoints("edge", node, {"192.0.2.3": True}),
        )
        wait_for(
            release,
            consul_ns,
            f"web-{ns}",
            ["192.0.2.1:8080 passing", "192.0.2.2:8080 critical"],
        )
        row = release.api.get(f"/v1/catalog/service/web-{ns}?ns={consul_ns}")[0]
        expect(
            row["ServiceTags"] == ["k8s", "blue"]
            and row["ServiceMeta"]["team"] == "shop",
            f"wrong instance: {row}",
        )
        node_port = cluster.get(ns, "service", "edge")["spec"]["ports"][0]["nodePort"]
        wait_for(
            release, consul_ns, "sync-edge", [f"{cluster.node}:{node_port} passing"]
        )

        # An invalid annotation produces an Event, and the service's instances stay in sync with its endpoints.
        cluster.apply(ns, service("web", {"service-port": "grpc"}))
        events = until(
            "the Service has an Event",
            lambda: [
                e
                for e in cluster.items(ns, "events")
                if e["reason"] == "CatalogSyncFailed"
            ],
        )
        expect(
            'service-port: "grpc"' in events[0]["message"], f"wrong Event: {events[0]}"
        )
        cluster.apply(ns, endpoints("web", node, {"192.0.2.2": True}))
        wait_for(release, consul_ns, f"web-{ns}", ["192.0.2.2:8080 passing"])

        cluster.kubectl("delete", "-n", ns, "service", "web", "edge")
        wait_for(release, consul_ns, f"web-{ns}", [])
        wait_for(release, consul_ns, "sync-edge", [])


@scenario
def a_restart_repairs_only_what_sync_owns(release: Release) -> None:
    cluster, api = release.cluster, release.api
    with cluster.namespace("sync-restart") as ns:
        values = {
            "consulNodeName": ns,
            "k8sAllowNamespaces": [ns],
            "k8sPrefix": "c-",
            "addK8SNamespaceSuffix": False,
        }

        def register(name: str, **fields: Json) -> None:
            api.put(
                "/v1/catalog/register",
                {
                    "Node": ns,
                    "Address": "192.0.2.9",
                    "Service": {"Service": name, **fields},
                },
            )

        def create(name: str) -> None:
            # The release's own catalog sync ignores this Service, which lacks the opt-in annotation.
            cluster.apply(
                ns, service(name, type="LoadBalancer") | {"metadata": {"name": name}}
            )
            status = json.dumps(
                {"status": {"loadBalancer": {"ingress": [{"hostname": "lb.example"}]}}}
            )
            cluster.kubectl(
                "patch", "-n", ns, "service", name, "--subresource=status", "-p", status
            )

        def instances() -> dict[str, int]:
            return {
                row["Service"]: row["ModifyIndex"]
                for row in api.get(f"/v1/catalog/node-services/{ns}")["Services"]
            }

        other_cluster = {
            "external-source": "kubernetes",
            "external-k8s-ns": ns,
            "k8s-cluster-id": "another",
        }
        register("sync-foreign", Tags=["k8s"], Meta=other_cluster)
        register("Sync-DB")
        register("sync-taken")
        create("sync-kept")
        create("sync-gone")
        cluster.kubectl(
            "create",
            "-n",
            ns,
            "service",
            "externalname",
            "c-sync-taken",
            "--external-name=mine.example",
        )
        with sync_process(release, ns, values):
            wait_for(release, "default", "sync-kept", ["lb.example:80"])
            wait_for(release, "default", "sync-gone", ["lb.example:80"])
            created = until(
                "the ExternalName Service exists",
                lambda: cluster.get(ns, "service", "c-sync-db"),
            )
            expect(
                created["spec"]["externalName"] == "sync-db.service.consul",
                f"wrong Service: {created}",
            )

        before = instances()
        cluster.kubectl("delete", "-n", ns, "service", "sync-gone")
        for name in ("Sync-DB", "sync-taken"):
            api.put("/v1/catalog/deregister", {"Node": ns, "ServiceID": name})
        with sync_process(release, ns, values):
            wait_for(release, "default", "sync-gone", [])
            until(
                "the ExternalName Service is gone",
                lambda: not cluster.get(ns, "service", "c-sync-db"),
            )
        untouched = {name: before[name] for name in ("sync-kept", "sync-foreign")}
        expect(instances() == untouched, f"expected {untouched}, found {instances()}")
        expect(
            cluster.get(ns, "service", "c-sync-taken")["spec"]["externalName"]
            == "mine.example",
            "the user's Service changed",
        )
        expect(
            not cluster.get(ns, "service", "c-sync-kept"),
            "a synced instance was synced back",
        )
        api.put("/v1/catalog/deregister", {"Node": ns})
