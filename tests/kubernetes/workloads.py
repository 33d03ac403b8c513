"""Ordinary workloads in the mesh: StatefulSets, probes, Jobs, shutdown and dual stack."""

import contextlib
import json
import shutil
from collections.abc import Iterator

from harness import APP_IMAGE, LAB, Cluster, Json, Release, expect, slow_scenario, until
from resources import Space, resource

PREFIX = "consul.hashicorp.com/"
IDLE = "trap exit TERM; sleep 3600 & wait"
# A shell command that serves the pod's name over HTTP on port 8080.
SERVE = "hostname >/tmp/index.html; httpd -p 8080 -h /tmp"


@contextlib.contextmanager
def space(release: Release, name: str, *accounts: str) -> Iterator[Space]:
    """A new namespace with ServiceAccounts."""
    with release.cluster.namespace(f"workloads-{name}") as namespace:
        here = Space(release, namespace)
        here.apply(*({"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account}} for account in accounts))
        yield here


def container(script: str, **fields: Json) -> Json:
    """A container that runs a script."""
    return {"name": "app", "image": APP_IMAGE, "command": ["sh", "-c", script], **fields}


def server(**fields: Json) -> Json:
    """A container that serves the pod's name over HTTP on port 8080."""
    return container(f"{SERVE}; {IDLE}", ports=[{"name": "http", "containerPort": 8080}], **fields)


def template(app: str, *containers: Json, annotations: dict[str, str] | None = None, **spec: Json) -> Json:
    """The template of a mesh pod of the service `app`."""
    prefixed = {PREFIX + name: value for name, value in {"connect-inject": "true", **(annotations or {})}.items()}
    return {
        "metadata": {"labels": {"app": app}, "annotations": prefixed},
        "spec": {"serviceAccountName": app, "terminationGracePeriodSeconds": 2, "containers": containers, **spec},
    }


def pod(name: str, of: Json) -> Json:
    """A pod from a template."""
    return {"apiVersion": "v1", "kind": "Pod", "metadata": of["metadata"] | {"name": name}, "spec": of["spec"]}


def service(name: str, *ports: int, **spec: Json) -> Json:
    """A Service that selects the pods whose `app` label equals its name."""
    listed = [{"name": f"port-{port}", "port": port} for port in ports]
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"selector": {"app": name}, "ports": listed, **spec}}


def allow(destination: str, *sources: str) -> Json:
    """A ServiceIntentions manifest that allows `sources` to call `destination`."""
    allowed = [{"name": source, "action": "allow"} for source in sources]
    return resource("ServiceIntentions", destination, {"destination": {"name": destination}, "sources": allowed})


def store(of: Json, *ports: int, **defaults: Json) -> list[Json]:
    """The StatefulSet `store`, whose two pods are dialed directly through a headless Service."""
    spec = {"serviceName": "store", "replicas": 2, "podManagementPolicy": "Parallel", "selector": {"matchLabels": {"app": "store"}}}
    return [
        service("store", *ports, clusterIP="None", publishNotReadyAddresses=True),
        resource("ServiceDefaults", "store", {"transparentProxy": {"dialedDirectly": True}, **defaults}),
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "store"}, "spec": spec | {"template": of}},
    ]


def ready(here: Space, *pods: str) -> None:
    """Waits until pods exist and are ready."""
    for name in pods:
        here.release.cluster.wait(here.name, f"pod/{name}", "create")
        here.release.cluster.wait(here.name, f"pod/{name}")


def run(here: Space, name: str, script: str) -> str:
    """The output of a script in a pod."""
    return here.release.cluster.exec(here.name, name, "app", script).strip()


def call(here: Space, caller: str, address: str) -> str:
    """Sends a GET from the pod `caller` to `address`, and returns the body or the error."""
    return run(here, caller, f"timeout 10 wget -qO- 'http://{address}' 2>&1 || true")


def reaches(here: Space, caller: str, address: str, text: str) -> None:
    """Waits until a pod gets `text` from an address."""

    def probe() -> bool:
        got = call(here, caller, address)
        expect(got == text, got)
        return True

    until(f"{caller} gets {text!r} from {address}", probe)


def stored(here: Space, name: str) -> Json:
    """Reads a pod from the API server."""
    return here.release.cluster.get(here.name, "pod", name)


def events(here: Space, reason: str) -> str:
    """The messages of the events with the given reason."""
    selector = f"--field-selector=reason={reason}"
    return here.release.cluster.kubectl("get", "events", "-n", here.name, selector, "-o", "jsonpath={.items[*].message}")


@slow_scenario
def statefulset_pods_call_each_other(release: Release) -> None:
    """StatefulSet pods reach each other by name if an intention allows it, even after a pod is replaced."""
    with space(release, "peers", "store") as here:
        here.apply(allow("store", "store"), *store(template("store", server()), 8080))
        ready(here, "store-0", "store-1")
        for caller in ("store-0", "store-1"):
            for peer in ("store-0", "store-1"):
                reaches(here, caller, f"{peer}.store:8080", peer)
        here.delete("pod/store-1")
        ready(here, "store-1")
        reaches(here, "store-0", "store-1.store:8080", "store-1")
        reaches(here, "store-1", "store-0.store:8080", "store-0")
        here.delete("serviceintentions/store")
        until("the connection is closed", lambda: "error getting response" in call(here, "store-0", "store-1.store:8080"))


@slow_scenario
def peers_form_a_cluster_before_they_are_ready(release: Release) -> None:
    """Pods of an HTTP service become ready even if their readiness probes require reaching each other."""
    with space(release, "quorum", "store") as here:
        quorum = "for peer in store-0 store-1; do timeout 5 wget -qO- $peer.store:8080 | grep -x $peer || exit 1; done"
        probe = {"exec": {"command": ["sh", "-c", quorum]}, "periodSeconds": 1, "timeoutSeconds": 15}
        here.apply(allow("store", "store"), *store(template("store", server(readinessProbe=probe)), 8080, protocol="http"))
        ready(here, "store-0", "store-1")


@slow_scenario
def peers_reach_each_named_port(release: Release) -> None:
    """A directly dialed pod answers on the dialed port. Databases with separate client and peer ports need this."""
    with space(release, "ports", "store") as here:
        script = f"{SERVE}; mkdir /tmp/peer; echo peer port >/tmp/peer/index.html; httpd -p 9300 -h /tmp/peer; {IDLE}"
        app = container(script, ports=[{"name": "http", "containerPort": 8080}, {"name": "peer", "containerPort": 9300}])
        here.apply(allow("store", "store"), *store(template("store", app, annotations={"connect-service-port": "http,peer"}), 8080, 9300))
        ready(here, "store-0", "store-1")
        reaches(here, "store-0", "store-1.store:8080", "store-1")
        reaches(here, "store-0", "store-1.store:9300", "peer port")


@slow_scenario
def https_probes_follow_the_application(release: Release) -> None:
    """An HTTPS probe of a server with a self-signed certificate reports the server's status."""
    image, openssl = "openssl:test", shutil.which("openssl")
    expect(openssl, "the scenario needs openssl")
    release.cluster.run(LAB, "image", image, str(openssl))

    def respond(status: str) -> str:
        return f"printf 'HTTP/1.0 {status}\\r\\nContent-Length: 0\\r\\n\\r\\n' >/tmp/next; mv /tmp/next /tmp/health"

    script = f"""cd /tmp; {respond("500 Starting")}
        openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=other -keyout key -out cert
        openssl s_server -quiet -accept 8443 -key key -cert cert -HTTP & {IDLE}"""
    probe = {"httpGet": {"scheme": "HTTPS", "port": "https", "path": "/health"}, "periodSeconds": 1, "timeoutSeconds": 10}
    app = container(script, image=image, ports=[{"name": "https", "containerPort": 8443}], readinessProbe=probe)
    with space(release, "https", "web") as here:
        here.apply(pod("web", template("web", app)))
        until("the probe reports the server's status", lambda: "statuscode: 500" in events(here, "Unhealthy"))
        run(here, "web", respond("200 OK"))
        ready(here, "web")
        run(here, "web", "killall openssl")
        release.cluster.wait(here.name, "pod/web", "condition=Ready=false")


@slow_scenario
def probes_keep_their_headers(release: Release) -> None:
    """Rewritten probes send the same Host and headers as the kubelet, including probes of the pod's own native sidecar."""

    def recorder(name: str, port: int, headers: dict[str, str], **fields: Json) -> Json:
        # Test with Host and Cookie, because BusyBox httpd does not pass arbitrary headers to a CGI script.
        cgi = "#!/bin/sh\necho $HTTP_HOST $HTTP_COOKIE $QUERY_STRING >/tmp/next; mv /tmp/next /tmp/seen; printf '\\r\\n'"
        script = f'mkdir /tmp/cgi-bin; echo "$CGI" >/tmp/cgi-bin/up; chmod +x /tmp/cgi-bin/up; httpd -p {port} -h /tmp; {IDLE}'
        listed = [{"name": key, "value": value} for key, value in headers.items()]
        probe = {"httpGet": {"port": port, "path": "/cgi-bin/up?full=1", "httpHeaders": listed}, "periodSeconds": 1, "timeoutSeconds": 10}
        return container(script, name=name, env=[{"name": "CGI", "value": cgi}], readinessProbe=probe, startupProbe=probe, **fields)

    with space(release, "headers", "web") as here:
        app = recorder("app", 8080, {"Host": "shop.example", "Cookie": "a=b"})
        here.apply(pod("web", template("web", app, initContainers=[recorder("agent", 8282, {}, restartPolicy="Always")])))
        ready(here, "web")
        for name, wanted in (("app", "shop.example a=b full=1"), ("agent", f"{stored(here, 'web')['status']['podIP']}:8282 full=1")):
            seen = release.cluster.exec(here.name, "web", name, "cat /tmp/seen").strip()
            expect(seen == wanted, f"{name} saw {seen!r}, not {wanted!r}")


def start_api(here: Space, *callers: str) -> None:
    """Starts the pod and Service `api`, which `callers` may call."""
    here.apply(service("api", 8080), allow("api", *callers), pod("api", template("api", server())))
    ready(here, "api")
    here.reaches("serviceintentions", "api")


@slow_scenario
def a_job_needs_no_retry(release: Release) -> None:
    """The first calls of a non-root Job's init container succeed, within the mesh and outside it. A failing Job ends too."""
    with space(release, "job", "api", "migrate") as here:
        outside = template("vault", server(), annotations={"connect-inject": "false"}, serviceAccountName="default")
        here.apply(service("vault", 8080), pod("vault", outside))
        start_api(here, "migrate")
        reaches(here, "api", "vault:8080", "vault")
        first = container("wget -O- api:8080 && wget -O- vault:8080", name="first")
        user = {"runAsNonRoot": True, "runAsUser": 1000, "runAsGroup": 1000, "fsGroup": 2000}
        for name, status in (("succeeds", 0), ("fails", 3)):
            of = template("migrate", container(f"exit {status}"), initContainers=[first], restartPolicy="Never", securityContext=user)
            here.apply({"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name}, "spec": {"backoffLimit": 0, "template": of}})
        release.cluster.wait(here.name, "job/succeeds", "condition=Complete")
        release.cluster.wait(here.name, "job/fails", "condition=Failed")
        (failed,) = release.cluster.items(here.name, "pods", "job-name=fails")
        expect(failed["status"]["containerStatuses"][0]["state"].get("terminated", {}).get("exitCode") == 3, str(failed["status"]))
        until("the finished pods are deregistered", lambda: release.api.get(f"/v1/catalog/service/migrate?{here.query}") == [])


@slow_scenario
def a_terminating_pod_calls_its_upstreams(release: Release) -> None:
    """An application that has closed its port can still open connections, even after an idle sidecar would have exited."""
    with space(release, "shutdown", "api", "worker") as here:
        start_api(here, "worker")
        # The sleep simulates work during which the proxy sees no traffic.
        flush = "killall httpd; sleep 8; wget -qO- api:8080/cgi-bin/flush; exit"
        cgi = "#!/bin/sh\ntouch /tmp/flushed; printf '\\r\\n'"
        run(here, "api", f'mkdir /tmp/cgi-bin; echo "{cgi}" >/tmp/cgi-bin/flush; chmod +x /tmp/cgi-bin/flush')
        app = server() | {"command": ["sh", "-c", f"{SERVE}; trap '{flush}' TERM; sleep 3600 & wait"]}
        here.apply(pod("worker", template("worker", app, terminationGracePeriodSeconds=600)))
        ready(here, "worker")
        reaches(here, "worker", "api:8080", "api")
        here.delete("pod/worker")
        expect("flushed" in run(here, "api", "ls /tmp"), "the last call did not arrive")


@slow_scenario
def a_pod_without_an_automounted_token_joins(release: Release) -> None:
    """A pod with token automounting disabled joins the mesh with a projected service account token."""
    with space(release, "token", "web") as here:
        volume = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}
        app = server(volumeMounts=[{"name": "token", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount"}])
        here.apply(pod("web", template("web", app, automountServiceAccountToken=False, volumes=[volume])))
        ready(here, "web")


@slow_scenario
def a_restored_pod_rejoins_the_mesh(release: Release) -> None:
    """A pod restored from a backup, with its sidecar already injected, works in a recreated namespace."""
    with space(release, "restore", "api", "web") as here:
        here.apply(pod("web", template("web", server())))
        ready(here, "web")
        saved = stored(here, "web")
    with space(release, "restore", "api", "web") as here:
        start_api(here, "web")
        del saved["spec"]["nodeName"]
        here.apply(pod("web", {"metadata": {key: saved["metadata"][key] for key in ("labels", "annotations")}, "spec": saved["spec"]}))
        ready(here, "web")
        reaches(here, "web", "api:8080", "api")


@slow_scenario
def a_namespace_with_dependent_entries_can_be_deleted(release: Release) -> None:
    """Deleting a namespace removes all its resources at once, but their config entries must go in dependency order."""
    with space(release, "finalizers", "api") as here:
        permissions = [{"action": "allow", "http": {"pathPrefix": "/"}}]
        manifests = [
            resource("ServiceDefaults", "api", {"protocol": "http"}),
            resource("ServiceDefaults", "next", {"protocol": "http"}),
            resource("ServiceResolver", "api", {"subsets": {"v1": {"filter": "Service.Meta.version == v1"}}}),
            resource("ServiceSplitter", "api", {"splits": [{"weight": 50, "serviceSubset": "v1"}, {"weight": 50, "service": "next"}]}),
            resource("ServiceRouter", "api", {"routes": [{"match": {"http": {"pathPrefix": "/next"}}, "destination": {"service": "next"}}]}),
            resource("ServiceIntentions", "api", {"destination": {"name": "api"}, "sources": [{"name": "web", "permissions": permissions}]}),
        ]
        here.apply(*manifests)
        for manifest in manifests:
            here.reaches(manifest["kind"], manifest["metadata"]["name"])
    release.cluster.wait("default", f"namespace/{here.name}", "delete")
    for kind in ("defaults", "resolver", "splitter", "router", "intentions"):
        expect(not release.api.get(f"/v1/config/service-{kind}?{here.query}"), f"a service-{kind} entry is left")


@contextlib.contextmanager
def dual_stack(cluster: Cluster) -> Iterator[None]:
    """Makes the node give new pods an IPv6 address too."""
    file = "/etc/cni/net.d/10-lab.conflist"

    def write(text: str) -> None:
        cluster.run(LAB, "node", "sh", "-c", f"cat >{file}.next && mv {file}.next {file}", stdin=text)

    before = cluster.run(LAB, "node", "cat", file).stdout
    config = json.loads(before)
    config["plugins"][0]["ipam"]["ranges"].append([{"subnet": "fd12:3456:789a::/64"}])
    config["plugins"][0]["ipam"]["routes"].append({"dst": "::/0"})
    write(json.dumps(config))
    try:
        yield
    finally:
        write(before)


def ipv6(here: Space, name: str) -> str:
    """Port 8080 at the IPv6 address of a dual-stack pod."""
    return f"[{stored(here, name)['status']['podIPs'][1]['ip']}]:8080"


@slow_scenario
def envoy_refuses_ipv6(release: Release) -> None:
    """In a dual-stack pod with Envoy, IPv6 is refused in both directions unless it is excluded, and IPv4 works."""
    if not release.cluster.programs.envoy:
        return
    with dual_stack(release.cluster), space(release, "ipv6", "web") as here:
        pods = {"plain": {"connect-inject": "false"}, "web": {}, "excluded": {"transparent-proxy-exclude-outbound-cidrs": "::/0"}}
        here.apply(*(pod(name, template("web", server(), annotations=annotations)) for name, annotations in pods.items()))
        ready(here, *pods)
        reaches(here, "excluded", ipv6(here, "plain"), "plain")
        reaches(here, "web", f"{stored(here, 'plain')['status']['podIP']}:8080", "plain")
        for caller, callee in (("web", "plain"), ("plain", "web")):
            got = call(here, caller, ipv6(here, callee))
            expect("Connection refused" in got, f"{caller} got {got!r} from {callee} over IPv6")


@slow_scenario
def the_built_in_proxy_carries_ipv6(release: Release) -> None:
    """Cluster IPs, pod addresses, intentions, permissive mode and `meshDestinationsOnly` work over IPv6 as over IPv4."""
    with dual_stack(release.cluster), space(release, "dual", "api", "web") as here:
        built_in = {"mesh-proxy": "built-in"}
        script = f"{SERVE}; mkdir /tmp/admin; echo admin >/tmp/admin/index.html; httpd -p 9300 -h /tmp/admin; {IDLE}"
        app = container(script, ports=[{"name": "http", "containerPort": 8080}, {"name": "admin", "containerPort": 9300}])
        defaults = {"protocol": "http", "transparentProxy": {"dialedDirectly": True}}
        here.apply(
            service("api", 8080, 9300, ipFamilyPolicy="RequireDualStack", ipFamilies=["IPv6", "IPv4"]),
            service("alias", 8080, ipFamilyPolicy="RequireDualStack", selector={"app": "api"}),
            resource("ServiceDefaults", "api", defaults),
            allow("api", "web"),
            pod("api-0", template("api", app, annotations=built_in | {"connect-service-port": "http,admin"})),
            pod("web", template("web", server(), annotations=built_in)),
            pod("plain", template("web", server(), annotations={"connect-inject": "false"})),
        )
        ready(here, "api-0", "web", "plain")
        api, alias = (release.cluster.get(here.name, "service", name)["spec"]["clusterIPs"] for name in ("api", "alias"))
        addresses = [f"[{api[0]}]:8080", f"[{alias[1]}]:8080", ipv6(here, "api-0")]
        for address in addresses:
            reaches(here, "web", address, "api-0")
        reaches(here, "web", f"[{api[0]}]:9300", "admin")
        reaches(here, "web", ipv6(here, "plain"), "plain")
        got = call(here, "plain", ipv6(here, "api-0"))
        expect("wget: " in got and "refused" not in got, f"a caller without mTLS got {got!r}")

        route = {"match": {"http": {"pathPrefix": "/routed"}}, "destination": {"prefixRewrite": "/admin/"}}
        denied = {"action": "deny", "http": {"pathExact": "/index.html"}}
        sources = [{"name": "web", "permissions": [denied, {"action": "allow", "http": {"pathPrefix": "/"}}]}]
        here.apply(
            resource("ServiceRouter", "api", {"routes": [route]}),
            resource("ServiceIntentions", "api", {"destination": {"name": "api"}, "sources": sources}),
        )
        reaches(here, "web", f"{addresses[0]}/routed", "admin")
        for address in addresses:
            reaches(here, "web", f"{address}/index.html", "wget: server returned error: HTTP/1.1 403 Forbidden")

        mesh = {"Kind": "mesh", "AllowEnablingPermissiveMutualTLS": True, "TransparentProxy": {"MeshDestinationsOnly": True}}
        release.api.put("/v1/config", mesh)
        try:
            until("the passthrough is closed", lambda: "wget: " in call(here, "web", ipv6(here, "plain")))
            reaches(here, "web", addresses[0], "api-0")
            here.apply(resource("ServiceDefaults", "api", defaults | {"mutualTLSMode": "permissive"}))
            reaches(here, "plain", ipv6(here, "api-0"), "api-0")
        finally:
            release.api.delete("/v1/config/mesh/mesh")


@slow_scenario
def a_pod_calls_its_own_service(release: Release) -> None:
    """A pod's call to the cluster IP of its own Service goes through the mesh."""
    with space(release, "self", "api", "web") as here:
        # Name the pod `api-0`: a pod named `api` would resolve the Service's name to itself through /etc/hosts.
        here.apply(service("api", 8080), allow("api", "api", "web"), pod("api-0", template("api", server())))
        here.apply(pod("web", template("web", server())))
        ready(here, "api-0", "web")
        reaches(here, "web", "api:8080", "api-0")
        reaches(here, "api-0", "api:8080", "api-0")


@slow_scenario
def a_server_on_the_pod_address_is_reached_or_reported(release: Release) -> None:
    """A ready pod whose application does not listen on loopback either receives calls or is reported by `status`."""
    with space(release, "bind", "api", "web") as here:
        script = f'hostname >/tmp/index.html; httpd -p "$(hostname -i):8080" -h /tmp; {IDLE}'
        app = container(script, ports=[{"containerPort": 8080}], readinessProbe={"tcpSocket": {"port": 8080}, "periodSeconds": 1})
        here.apply(service("api", 8080), allow("api", "web"), pod("api", template("api", app)), pod("web", template("web", server())))
        ready(here, "api", "web")

        def is_reported() -> bool:
            return "127.0.0.1" in release.cli("status", "api", "-n", here.name, check=False).stdout

        until("api is reached or reported", lambda: call(here, "web", "api:8080") == "api" or is_reported())


@slow_scenario
def a_service_that_reaches_other_pods_is_reported(release: Release) -> None:
    """In a blue-green release, the active Service sends nothing to the preview pods, or `status` warns that it does."""
    with space(release, "preview", "api", "web") as here:
        here.apply(allow("api", "web"), pod("web", template("web", server())))
        for name, colour in (("api", "blue"), ("api-preview", "green")):
            of = template("api", server())
            of["metadata"]["labels"]["colour"] = colour
            here.apply(service(name, 8080, selector=of["metadata"]["labels"]), pod(colour, of))
        ready(here, "web", "blue", "green")
        reaches(here, "web", "api-preview:8080", "green")
        reaches(here, "web", "api:8080", "blue")
        if "green" in run(here, "web", "for i in $(seq 20); do wget -qO- api:8080; done"):
            report = release.cli("status", "-n", here.name, check=False).stdout
            expect("Service api does not select pod green" in " ".join(report.split()), report)


@slow_scenario
def an_http_prestop_hook_is_reported(release: Release) -> None:
    """An HTTP preStop hook is reported, because the kubelet cannot reach a port that accepts only mTLS."""
    with space(release, "hook", "web") as here:
        app = server(lifecycle={"preStop": {"httpGet": {"port": 8080, "path": "/index.html"}}})
        here.apply(pod("web", template("web", app, terminationGracePeriodSeconds=30)))
        ready(here, "web")
        report = release.cli("status", "-n", here.name, check=False).stdout
        expect("The HTTP hook of container" in report, report)
