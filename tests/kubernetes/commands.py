"""The `praetor k8s` commands."""

import json
import re
from collections.abc import Mapping

from harness import APP_IMAGE, Json, Release, expect, scenario, slow_scenario, until

INJECT = {"consul.hashicorp.com/connect-inject": "true"}
UPSTREAMS = "consul.hashicorp.com/connect-service-upstreams"


def account(name: str) -> Json:
    """A ServiceAccount."""
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": name}}


def pod(
    name: str,
    service_account: str,
    annotations: Mapping[str, str],
    script: str = "trap exit TERM; sleep 3600 & wait",
) -> Json:
    """A pod that runs a script."""
    container = {
        "name": name,
        "image": APP_IMAGE,
        "command": ["sh", "-c", script],
        "ports": [{"containerPort": 8080}],
    }
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "labels": {"app": name},
            "annotations": dict(annotations),
        },
        "spec": {
            "serviceAccountName": service_account,
            "terminationGracePeriodSeconds": 1,
            "containers": [container],
        },
    }


def deployment(template: Json) -> Json:
    """A Deployment with the given pod template."""
    metadata = template["metadata"]
    spec = {
        "selector": {"matchLabels": metadata["labels"]},
        "template": {"metadata": metadata, "spec": template["spec"]},
    }
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": metadata["name"]},
        "spec": spec,
    }


def service(name: str, app: str, kind: str, port: int = 8080) -> Json:
    """A Service of one port."""
    spec = {"type": kind, "selector": {"app": app}, "ports": [{"port": port}]}
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec}


def problems(release: Release, namespace: str) -> list[str]:
    """The findings of `status` for a namespace, as `OBJECT: PROBLEM`."""
    done = release.cli("status", "-n", namespace, "-output=json", check=False)
    expect(done.stdout, done.stderr)
    return [f"{finding['object']}: {finding['problem']}" for finding in json.loads(done.stdout)["findings"]]


def wait_for_finding(release: Release, args: list[str], target: str, text: str) -> None:
    """Waits until `praetor k8s status` fails with a finding about `target` that contains `text`."""

    def probe() -> bool:
        done = release.cli(
            "status",
            *args,
            "-release",
            f"{release.namespace}/{release.name}",
            "-output",
            "json",
            check=False,
        )
        expect(
            done.returncode == 1 and done.stdout,
            f"status exited with {done.returncode}: {done.stdout}{done.stderr}",
        )
        findings = [
            finding
            for finding in json.loads(done.stdout)["findings"]
            if finding["object"] == target
        ]
        expect(
            any(text in " ".join(finding.values()) for finding in findings), done.stdout
        )
        return True

    until(f"status says {text!r} about {target}", probe)


@scenario
def status_explains_what_is_not_in_the_mesh(release: Release) -> None:
    cluster = release.cluster
    with cluster.namespace("commands-status") as ns:
        plain = pod("plain", "default", {})
        plain["spec"]["nodeSelector"] = {"never": "scheduled"}
        splitter = {
            "apiVersion": "consul.hashicorp.com/v1alpha1",
            "kind": "ServiceSplitter",
            "metadata": {"name": "commands-tcp"},
        }
        cluster.apply(
            ns,
            account("refused"),
            deployment(pod("web", "web-na", INJECT)),
            deployment(pod("refused", "refused", INJECT | {UPSTREAMS: "api:http"})),
            plain,
            splitter | {"spec": {"splits": [{"weight": 100}]}},
        )
        wait_for_finding(
            release,
            ["web", "-n", ns],
            f"Deployment {ns}/web",
            "create serviceaccount web-na",
        )
        wait_for_finding(
            release,
            ["-namespace", ns],
            f"Deployment {ns}/refused",
            "refused at admission",
        )
        wait_for_finding(
            release, ["-n", ns], f"ServiceSplitter {ns}/commands-tcp", "protocol"
        )
        wait_for_finding(
            release, ["plain", "-n", ns], f"Pod {ns}/plain", "lacks the annotation"
        )
        cluster.kubectl("label", "namespace", ns, "connect-inject=enabled")
        wait_for_finding(release, ["-n", ns], f"Pod {ns}/plain", "Recreate the pod")


@scenario
def check_uses_the_configuration_of_the_release(release: Release) -> None:
    config = release.cluster.scratch / "commands-config.yaml"
    config.write_text(
        release.cli(
            "config", "read", "-release", f"{release.namespace}/{release.name}"
        ).stdout
    )
    objects = [
        account("web"),
        deployment(pod("web", "web", INJECT | {UPSTREAMS: "api:9091"})),
        pod("bad", "web", INJECT | {UPSTREAMS: "api"}),
    ]
    manifests = release.cluster.scratch / "commands-manifests.yaml"
    manifests.write_bytes(
        "".join(f"---\r\n{json.dumps(item)}\r\n" for item in objects).encode("utf-16")
    )
    done = release.cli(
        "check",
        "-f",
        manifests,
        "-config",
        config,
        "-n",
        "shop",
        "-output=json",
        check=False,
    )
    expect(
        done.returncode == 1 and done.stdout,
        f"check exited with {done.returncode}: {done.stderr}",
    )
    web, bad = json.loads(done.stdout)
    detail = f"service {release.consul_namespace('shop')}/web on port 8080, upstream api on local port 9091"
    expect(
        (web["outcome"], web["detail"]) == ("injected", detail), f"wrong verdict: {web}"
    )
    expect(
        bad["outcome"] == "refused" and UPSTREAMS in bad["detail"],
        f"wrong verdict: {bad}",
    )


@scenario
def proxy_commands_read_the_proxy(release: Release) -> None:
    cluster = release.cluster
    with cluster.namespace("commands-proxy") as ns:
        crashing = pod(
            "web", "web", INJECT | {UPSTREAMS: "api:9091"}, "echo no database; exit 3"
        )
        cluster.apply(ns, account("web"), crashing)
        wait_for_finding(release, ["web", "-n", ns], f"Pod {ns}/web", "no database")

        def proxy(*args: str) -> str:
            return release.cli("proxy", *args, "-n", ns).stdout

        listed = json.loads(proxy("list", "-o", "json"))
        expect(
            [(row["name"], row["type"]) for row in listed] == [("web", "sidecar")],
            f"wrong list: {listed}",
        )
        listeners = until(
            "the upstream has a listener",
            lambda: json.loads(
                proxy("read", "web", "-listeners", "-port", "9091", "-output", "json")
            )["web"]["listeners"],
        )
        expect(
            [listener["address"] for listener in listeners] == ["127.0.0.1:9091"],
            f"wrong listeners: {listeners}",
        )
        expect(
            "local_app" in proxy("read", "web"),
            "the table lacks the application's cluster",
        )

        raw = proxy("read", "web", "-output", "raw")
        is_envoy = "BootstrapConfigDump" in raw
        expect(
            (is_envoy or "praetor.plan.ConfigDump" in raw) and "PRIVATE KEY" not in raw,
            "the raw dump is incomplete or has a private key",
        )
        tokens = release.api.get(f"/v1/acl/tokens?ns={release.consul_namespace(ns)}")
        secrets = [
            token["SecretID"] for token in tokens if f"{ns}/web" in token["Description"]
        ]
        expect(
            secrets and not any(secret in raw for secret in secrets),
            "the pod has no token, or the raw dump shows it",
        )

        expect("server.live: 1" in proxy("stats", "web"), "the statistics are missing")
        logger = "rbac" if is_envoy else "proxy"
        expect(
            re.search(rf"\b{logger}: debug", proxy("log", "web", "-update-level", f"{logger}:debug")),
            "the level did not change",
        )
        expect(
            re.search(rf"\b{logger}: info", proxy("log", "web", "-reset")),
            "the level was not reset",
        )


@scenario
def check_warns_about_a_service_of_another_port(release: Release) -> None:
    objects = [account("web"), pod("web", "web", INJECT), service("web", "web", "ClusterIP", 9000)]
    done = release.cli("check", "-f", "-", stdin="".join(map(json.dumps, objects)))
    expect("targets port 9000" in done.stdout and "reach port 8080" in done.stdout, done.stdout)


@slow_scenario
def status_compares_pods_with_their_services(release: Release) -> None:
    """The ports that bypass the proxy are fixed at pod start, so `status` reports pods whose port list is outdated."""
    cluster = release.cluster
    with cluster.namespace("commands-services") as ns:
        cluster.apply(ns, account("pay"), account("web"), service("pay", "pay", "NodePort"), service("web", "web", "ClusterIP"))
        cluster.apply(ns, pod("pay", "pay", INJECT), pod("web", "web", INJECT))
        for name in ("pay", "web"):
            cluster.wait(ns, f"pod/{name}")
        found = problems(release, ns)
        expect(not found, f"findings about healthy pods: {found}")
        for name, kind in (("pay", "ClusterIP"), ("web", "NodePort")):
            cluster.kubectl("patch", "-n", ns, "service", name, "-p", json.dumps({"spec": {"type": kind}}))
        cluster.apply(ns, service("admin", "web", "ClusterIP", 9000))
        expected = [
            f"Pod {ns}/pay: Port 8080 still bypasses",
            f"Pod {ns}/web: Port 8080 refuses",
            f"Service {ns}/admin: Service admin targets port 9000",
        ]
        found = problems(release, ns)
        expect(len(found) == len(expected) and all(map(str.startswith, found, expected)), f"wrong findings: {found}")


@slow_scenario
def status_names_sidecars_with_another_ca_or_without_servers(release: Release) -> None:
    cluster = release.cluster
    with cluster.namespace("commands-outage") as ns:
        cluster.apply(ns, account("web"), pod("web", "web", INJECT))
        cluster.wait(ns, "pod/web")
        secret, servers = f"{release.full_name}-ca-cert", f"statefulset/{release.full_name}-server"
        original = cluster.get(release.namespace, "secret", secret)["data"]
        other = cluster.get(release.namespace, "secret", f"{release.full_name}-server-cert")["data"]["tls.crt"]

        def set_ca(certificate: str) -> None:
            cluster.kubectl("patch", "-n", release.namespace, "secret", secret, "-p", json.dumps({"data": {"tls.crt": certificate}}))

        cluster.kubectl("scale", "-n", release.namespace, servers, "--replicas=0")
        try:
            wait_for_finding(release, ["-n", ns], f"Pod {ns}/web", "no connection to the servers")
            set_ca(other)
            wait_for_finding(release, ["-n", ns], f"Pod {ns}/web", "CA certificate is out of date")
        finally:
            set_ca(original["tls.crt"])
            # Restart the injector too, because the kubelet may have mounted the test's substitute certificate into it.
            injector = f"deployment/{release.full_name}-connect-injector"
            cluster.kubectl("scale", "-n", release.namespace, servers, "--replicas=1")
            cluster.kubectl("rollout", "restart", "-n", release.namespace, injector)
            cluster.rollout(release.namespace, servers, injector)
            release.reconnect()
        until("status finds no problem", lambda: not problems(release, ns))
