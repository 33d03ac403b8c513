"""Sidecar injection."""

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator

from harness import (
    APP_IMAGE,
    Cluster,
    Json,
    Release,
    expect,
    request,
    scenario,
    slow_scenario,
    until,
)

PREFIX = "consul.hashicorp.com/"
ACCOUNT = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "web"}}


def pod(annotations: dict[str, str]) -> Json:
    """A mesh pod with an init container, whose application listens only on loopback."""
    script = "echo hi >/tmp/index.html; trap exit TERM; httpd -f -p 127.0.0.1:8080 -h /tmp & wait"
    prefixed = {PREFIX + name: value for name, value in {"connect-inject": "true", **annotations}.items()}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", "annotations": prefixed},
        "spec": {
            "serviceAccountName": "web",
            "initContainers": [{"name": "needs-proxy", "image": APP_IMAGE, "command": ["wget", "-qO-", "http://127.0.0.1:21000/ready"]}],
            "containers": [
                {
                    "name": "web",
                    "image": APP_IMAGE,
                    "command": ["sh", "-c", script],
                    "ports": [{"name": "http", "containerPort": 8080}],
                    "readinessProbe": {"httpGet": {"port": "http", "path": "/index.html?probe"}, "periodSeconds": 1},
                }
            ],
        },
    }


def dry_run(cluster: Cluster, namespace: str, manifest: Json) -> subprocess.CompletedProcess[str]:
    """Passes a manifest through admission and validation without storing it."""
    return cluster.run("kubectl", "create", "-n", namespace, "--dry-run=server", "-ojson", "-f-", stdin=json.dumps(manifest), check=False)


@contextlib.contextmanager
def api_proxy(cluster: Cluster) -> Iterator[Callable[[str, str, Json], Json]]:
    """Sends requests to the API server without the delay of starting kubectl."""
    with subprocess.Popen(["kubectl", "proxy", "--port=0"], env=cluster.env, stdout=subprocess.PIPE, text=True) as proxy:
        try:
            assert proxy.stdout
            port = int(proxy.stdout.readline().rpartition(":")[2])

            def send(method: str, path: str, body: Json) -> Json:
                headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
                response = request("127.0.0.1", port, path, method=method, body=json.dumps(body), headers=headers)
                expect(response.status < 300, f"{method} {path}: {response}")
                return json.loads(response.text)

            yield send
        finally:
            proxy.terminate()


@scenario
def admission_explains_mistakes(release: Release) -> None:
    """A rejection names the annotation and the invalid item, and a misspelt annotation gets a suggestion."""
    cluster = release.cluster
    with cluster.namespace("injection-admission") as namespace:
        cluster.apply(namespace, ACCOUNT)
        multi_port = {"connect-service": "web,admin", "connect-service-port": "http,9090", "transparent-proxy": "false"}
        for annotations, admitted, message in (
            ({"connect-service-upstreams": "api:1234,db"}, False, 'connect-service-upstreams: "db"'),
            ({"connect-service": "api"}, False, 'is "api", but the ServiceAccount "web"'),
            ({"service-tag": "a"}, True, "did you mean service-tags?"),
            ({"enable-consul-dataplane-as-sidecar": "false", "enable-metrics": "true"}, True, ""),
            ({"connect-inject-status": "injected"}, True, "the pod gets no sidecar"),
            (multi_port, True, ""),
        ):
            done = dry_run(cluster, namespace, pod(annotations))
            expect((done.returncode == 0) == admitted and message in done.stderr, f"{annotations}: {done.stderr}")
        cluster.apply(namespace, ACCOUNT | {"metadata": {"name": "web.v2"}})
        dotted = pod({})
        dotted["spec"]["serviceAccountName"] = "web.v2"
        for done in (
            dry_run(cluster, namespace, dotted),
            release.cli("check", "-acls", "-f", "-", stdin=json.dumps(dotted), check=False),
        ):
            output = done.stdout + done.stderr
            expect(done.returncode == 1 and "service-name=web-v2" in output, output)


@scenario
def namespace_labels_apply_at_once(release: Release) -> None:
    """A pod created right after a change of its namespace's labels gets the new setting."""
    cluster = release.cluster
    with cluster.namespace("injection-labels") as namespace, api_proxy(cluster) as api:
        cluster.apply(namespace, ACCOUNT)
        path = f"/api/v1/namespaces/{namespace}"
        for redirected in (False, True) * 15:
            labels = {PREFIX + "transparent-proxy": json.dumps(redirected)}
            api("PATCH", path, {"metadata": {"labels": labels}})
            annotations = api("POST", f"{path}/pods?dryRun=All", pod({}))["metadata"]["annotations"]
            expect((PREFIX + "transparent-proxy-status" in annotations) == redirected, f"{labels}: {annotations}")


@scenario
def quota_admits_injected_containers(release: Release) -> None:
    """A pod that satisfies a ResourceQuota still satisfies it after injection."""
    cluster = release.cluster
    with cluster.namespace("injection-quota") as namespace:
        hard = {"requests.cpu": "1", "requests.memory": "1Gi", "limits.cpu": "1", "limits.memory": "1Gi"}
        quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "compute"}, "spec": {"hard": hard}}
        cluster.apply(namespace, ACCOUNT, quota)
        manifest = pod({})
        until("the quota is enforced", lambda: "must specify" in dry_run(cluster, namespace, manifest).stderr)
        for container in manifest["spec"]["initContainers"] + manifest["spec"]["containers"]:
            container["resources"] = {"limits": {"cpu": "100m", "memory": "32Mi"}}
        done = dry_run(cluster, namespace, manifest)
        expect(done.returncode == 0, done.stderr)


@scenario
def pods_keep_their_qos_class_within_a_limit_range(release: Release) -> None:
    """The API server admits the injected pod, and its QoS class is unchanged."""
    cluster = release.cluster
    with cluster.namespace("injection-range") as namespace:

        def qos_class(manifest: Json) -> str:
            done = dry_run(cluster, namespace, manifest)
            expect(done.returncode == 0 and not done.stderr, done.stderr)
            return str(json.loads(done.stdout)["status"]["qosClass"])

        cluster.apply(namespace, ACCOUNT)
        expect(qos_class(pod({})) == "BestEffort", "a pod without requests is not BestEffort")
        shared = pod({})
        shared["spec"]["resources"] = {"limits": {"cpu": "20m", "memory": "100Mi"}}
        expect(qos_class(shared) == "Guaranteed", "a pod with its own limits is not Guaranteed")
        item = {"type": "Container", "min": {"memory": "32Mi"}, "max": {"cpu": "1", "memory": "128Mi"}, "maxLimitRequestRatio": {"cpu": 2}}
        cluster.apply(namespace, {"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "bounds"}, "spec": {"limits": [item]}})
        until("the defaults apply", lambda: qos_class(pod({"connect-inject": "false"})) == "Guaranteed")
        expect(qos_class(pod({})) == "Guaranteed", "the sidecar changes the class")
        burstable = pod({})
        burstable["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "600m"}}
        expect(qos_class(burstable) == "Burstable", "the sidecar changes the class")


@slow_scenario
def changed_fields_are_reported_everywhere(release: Release) -> None:
    """The admission webhook and the `check` and `status` commands give the same warnings."""
    cluster = release.cluster
    with cluster.namespace("injection-fields") as namespace:
        spec = {"selector": {"app": "web"}, "ports": [{"port": 8080}], "internalTrafficPolicy": "Local"}
        service = {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"}, "spec": spec}
        manifest = pod({})
        manifest["metadata"]["labels"] = {"app": "web"}
        manifest["spec"]["initContainers"][0]["name"] = "wait-for-db"
        for container in manifest["spec"]["initContainers"] + manifest["spec"]["containers"]:
            container["resources"] = {"limits": {"cpu": "100m", "memory": "32Mi"}}
        cluster.apply(namespace, ACCOUNT, service)
        for output in (
            cluster.run("kubectl", "create", "-n", namespace, "-f-", stdin=json.dumps(manifest)).stderr,
            release.cli("check", "-f", "-", stdin=json.dumps(service) + json.dumps(manifest)).stdout,
            release.cli("status", "-n", namespace, check=False).stdout,
        ):
            expect(all(text in output for text in ("passes at once", "Burstable", "internalTrafficPolicy")), output)
        until("the pod has an event", lambda: "MeshServiceField" in cluster.kubectl("get", "events", "-n", namespace))


@slow_scenario
def a_container_added_after_injection_becomes_ready(release: Release) -> None:
    """The webhook is reinvoked on an injected pod with an extra container, as happens after a later webhook."""
    cluster = release.cluster
    with cluster.namespace("injection-later") as namespace:
        cluster.apply(namespace, ACCOUNT)
        injected = json.loads(dry_run(cluster, namespace, pod({})).stdout)
        added = json.loads(json.dumps(pod({})["spec"]["containers"][0]).replace("8080", "8081"))
        injected["spec"]["containers"].append(added | {"name": "agent"})
        cluster.kubectl("create", "-n", namespace, "-f-", stdin=json.dumps(injected))
        cluster.wait(namespace, "pod/web")


@scenario
def probe_reaches_loopback(release: Release) -> None:
    """The proxy runs before the pod's init containers, and forwards the kubelet's probe."""
    cluster = release.cluster
    with cluster.namespace("injection-probe") as namespace:
        cluster.apply(namespace, ACCOUNT, pod({}))
        cluster.wait(namespace, "pod/web", "condition=Ready")


@slow_scenario
def ca_bundle_is_restored(release: Release) -> None:
    """The injector restores a removed caBundle."""
    cluster, target = release.cluster, f"mutatingwebhookconfiguration/{release.full_name}-connect-injector"

    def bundle() -> str:
        return cluster.kubectl("get", target, "-o", "jsonpath={.webhooks[0].clientConfig.caBundle}")

    before = bundle()
    cluster.kubectl("patch", target, "--type=json", "-p", '[{"op": "remove", "path": "/webhooks/0/clientConfig/caBundle"}]')
    until("the caBundle is restored", lambda: bundle() == before)


@slow_scenario
def probes_follow_the_application(release: Release) -> None:
    """A TCP probe and an HTTP probe that follows a redirect succeed if and only if the application is serving."""
    cluster = release.cluster
    with cluster.namespace("injection-truth") as namespace:
        manifest = pod({})
        template = manifest["spec"]["containers"][0]
        # httpd redirects /status to /status/, which returns 404 until its index.html exists.
        scripts = {"tcp": "", "http": "mkdir /tmp/status; httpd -p 127.0.0.1:8080 -h /tmp;"}
        probes: Json = {"tcp": {"tcpSocket": {"port": 5432}}, "http": {"httpGet": {"port": 8080, "path": "/status"}}}
        timing = {"periodSeconds": 1, "failureThreshold": 1, "timeoutSeconds": 10}
        manifest["spec"]["containers"] = [
            template
            | {
                "name": name,
                "ports": [],
                "command": ["sh", "-c", f"{scripts[name]} trap exit TERM; sleep 3600 & wait"],
                "readinessProbe": probe | timing,
            }
            for name, probe in probes.items()
        ]
        cluster.apply(namespace, ACCOUNT, manifest)

        def ready() -> list[bool]:
            return [status["ready"] for status in cluster.get(namespace, "pod", "web")["status"]["containerStatuses"]]

        def failures() -> str:
            return cluster.kubectl("get", "events", "-n", namespace, "--field-selector=reason=Unhealthy", "-o", "json")

        for status in (503, 404):
            message = f"Readiness probe failed: HTTP probe failed with statuscode: {status}"
            until(message, lambda: message in failures())  # noqa: B023
        expect(ready() == [False, False], "a probe succeeds without the application")
        cluster.exec(namespace, "web", "tcp", "httpd -f -p 5432 -h /tmp >/dev/null 2>&1 & echo $! >/tmp/pid")
        cluster.exec(namespace, "web", "http", "echo up >/tmp/status/index.html")
        cluster.wait(namespace, "pod/web")
        cluster.exec(namespace, "web", "tcp", "kill $(cat /tmp/pid)")
        cluster.exec(namespace, "web", "http", "rm /tmp/status/index.html")
        until("both probes fail again", lambda: ready() == [False, False])


@slow_scenario
def debug_copies_start_or_get_a_remedy(release: Release) -> None:
    """A copy of an injected pod runs without receiving traffic if it keeps the annotations, and is rejected otherwise."""
    cluster = release.cluster
    with cluster.namespace("injection-debug") as namespace:
        cluster.apply(namespace, ACCOUNT, pod({}))
        cluster.wait(namespace, "pod/web")
        debug = ["kubectl", "debug", "-n", namespace, "web", "--copy-to=copy", f"--image={APP_IMAGE}", "--profile=general"]
        refused = cluster.run(*debug, "--", "sleep", "3600", check=False)
        expect(refused.returncode == 1 and "--keep-annotations" in refused.stderr, refused.stdout + refused.stderr)
        cluster.run(*debug, "--keep-annotations", "--", "sleep", "3600")
        cluster.wait(namespace, "pod/copy", "condition=ContainersReady")
        done = release.cli("status", "copy", "-n", namespace, "-output=json", check=False)
        expect(not json.loads(done.stdout)["findings"], done.stdout)
        conditions = cluster.get(namespace, "pod", "copy")["status"]["conditions"]
        expect(("Ready", "False") in [(one["type"], one["status"]) for one in conditions], f"the copy is ready: {conditions}")
