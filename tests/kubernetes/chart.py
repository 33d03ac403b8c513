#!/usr/bin/env python3
"""Tests what the Helm chart renders and refuses. Needs `helm` on the PATH and no cluster. Arguments select tests by name."""

import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

from harness import CHART, ROOT, Failure, Json, expect

VALUES = Path(__file__).with_name("values")
SECURE = {"global": {"name": "consul", "tls": {"enabled": True}, "acls": {"manageSystemACLs": True}}}
TESTS: list[Callable[[], None]] = []


def test(function: Callable[[], None]) -> Callable[[], None]:
    """Registers a test."""
    TESTS.append(function)
    return function


def equal(found: object, wanted: object) -> None:
    """Fails unless `found` equals `wanted`."""
    expect(found == wanted, f"expected {wanted!r}, found {found!r}")


def template(chart: Path, *values: Path | Json) -> str:
    """Runs `helm template` with values files or objects."""
    with tempfile.TemporaryDirectory() as scratch:
        command = ["helm", "template", "test", str(chart), "--namespace=mesh", "--kube-version=1.34.0"]
        for i, given in enumerate(values):
            file = given if isinstance(given, Path) else Path(scratch, f"{i}.json")
            if file is not given:
                file.write_text(json.dumps(given))
            command += ["--values", str(file)]
        done = subprocess.run(command, capture_output=True, text=True, check=False, env={**os.environ, "KUBECONFIG": os.devnull})
    expect(done.returncode == 0, done.stderr)
    return done.stdout


def parse(text: str) -> list[Json]:
    """Parses YAML documents with Helm, because Python's standard library cannot."""
    with tempfile.TemporaryDirectory() as scratch:
        chart = Path(scratch)
        (chart / "templates").mkdir()
        (chart / "Chart.yaml").write_text("{apiVersion: v2, name: parse, version: 0.0.0}")
        (chart / "templates/out.yaml").write_text("{{ range .Values.documents }}\n---\n{{ fromYaml . | toJson }}\n{{ end }}")
        lines = template(chart, {"documents": text.split("\n---\n")}).splitlines()
    return [document for line in lines if line.startswith("{") and (document := json.loads(line))]


class Rendered:
    """The objects of a release, including hooks."""

    def __init__(self, *values: Path | Json) -> None:
        self.objects = parse(template(CHART, *values))

    def names(self, kind: str) -> set[str]:
        """The names of all objects of a kind."""
        return {o["metadata"]["name"] for o in self.objects if o["kind"] == kind}

    def get(self, kind: str, name: str) -> Json:
        """Returns the rendered object of this kind that is named `consul-<name>`."""
        found = [o for o in self.objects if o["kind"] == kind and o["metadata"]["name"] == f"consul-{name}"]
        expect(len(found) == 1, f"{len(found)} objects {kind} consul-{name}")
        return found[0]

    def file(self, config_map: str, name: str) -> Json:
        """A JSON file of a ConfigMap."""
        return json.loads(self.get("ConfigMap", config_map)["data"][name])

    def pods(self) -> list[Json]:
        """All pod templates."""
        return [o["spec"]["template"] for o in self.objects if "template" in o.get("spec", {})]

    def plan(self, job: str) -> Json:
        """The `plan` setting that the chart passes to the container that runs `praetor-k8s setup JOB`."""
        (container,) = [c for pod in self.pods() for c in pod["spec"]["containers"] if c["command"][-2:] == ["setup", job]]
        return json.loads(container["env"][0]["value"])["plan"]


@functools.cache
def everything() -> Rendered:
    """A release with every component."""
    return Rendered(VALUES / "everything.yaml")


def notes(*values: Path | Json) -> str:
    """The release notes. `helm template` omits them, so a copy of the chart renders them as an object."""
    with tempfile.TemporaryDirectory() as scratch:
        chart = Path(shutil.copytree(CHART, Path(scratch, "consul")))
        text = (chart / "templates/NOTES.txt").read_text()
        wrapped = '{{ define "notes" }}' + text + '{{ end }}{{ dict "notes" (include "notes" .) | toJson }}'
        (chart / "templates/notes.yaml").write_text(wrapped)
        (line,) = [line for line in template(chart, *values).splitlines() if line.startswith('{"notes"')]
    return str(json.loads(line)["notes"])


def nested(flat: dict[str, Json]) -> Json:
    """Builds nested chart values from dotted paths."""
    values: Json = {}
    for path, value in flat.items():
        *parents, key = path.split(".")
        functools.reduce(lambda at, parent: at.setdefault(parent, {}), parents, values)[key] = value
    return values


def refused(flat: dict[str, Json], *messages: str) -> None:
    """Expects rendering with the values `flat` to fail with an error that contains all `messages`."""
    try:
        template(CHART, nested(flat))
    except Failure as error:
        missing = [message for message in messages if message not in str(error)]
        expect(not missing, f"the error lacks {missing}: {error}")
    else:
        raise Failure(f"accepted {flat}")


@test
def every_pod_runs_the_workspace_version_restricted_and_uninjected() -> None:
    version = next(line for line in (ROOT / "Cargo.toml").read_text().splitlines() if line.startswith("version = ")).split('"')[1]
    equal(len(everything().pods()), 11)
    for pod in everything().pods():
        equal(pod["metadata"]["labels"]["app"], "consul")
        equal(pod["metadata"]["annotations"]["consul.hashicorp.com/connect-inject"], "false")
        expect(pod["spec"]["serviceAccountName"] in everything().names("ServiceAccount"), f"no account for {pod['metadata']}")
        volumes = {volume["name"] for volume in pod["spec"].get("volumes", [])} | {"data-mesh"}
        for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
            equal(container["image"], f"praetor:{version}")
            equal(container["securityContext"]["capabilities"], {"drop": ["ALL"]})
            equal({mount["name"] for mount in container.get("volumeMounts", [])} - volumes, set())


@test
def rendering_is_repeatable_and_holds_no_secret() -> None:
    equal(Rendered(VALUES / "everything.yaml").objects, everything().objects)
    equal([o for o in everything().objects if o["kind"] == "Secret" and ("data" in o or "stringData" in o)], [])


@test
def every_tool_is_told_to_keep_the_crds() -> None:
    release = Rendered(SECURE, nested({"global.peering.enabled": True, "meshGateway.enabled": True}))
    crds = {o["spec"]["names"]["kind"]: o["metadata"] for o in release.objects if o["kind"] == "CustomResourceDefinition"}
    equal({"ServiceIntentions", "PeeringDialer", "GatewayClassConfig"} - set(crds), set())
    for metadata in crds.values():
        equal(metadata["annotations"]["helm.sh/resource-policy"], "keep")
        equal(metadata["annotations"]["argocd.argoproj.io/sync-options"], "Prune=false,Delete=false")
        equal(metadata["annotations"]["kustomize.toolkit.fluxcd.io/prune"], "disabled")
    equal(Rendered(SECURE, nested({"connectInject.enabled": False})).names("CustomResourceDefinition"), set())


@test
def rendered_hooks_are_those_that_argo_cd_runs_with_each_sync() -> None:
    annotated = [(o["kind"], o["metadata"].get("annotations", {})) for o in everything().objects]
    # A single Argo CD hook would make Argo CD ignore all Helm hooks.
    equal([kind for kind, annotations in annotated if "argocd.argoproj.io/hook" in annotations], [])
    hooks = [(kind, annotations) for kind, annotations in annotated if "helm.sh/hook" in annotations]
    equal({annotations["helm.sh/hook"] for _, annotations in hooks}, {"pre-install,pre-upgrade,pre-rollback", "post-install,post-upgrade"})
    equal({kind for kind, annotations in hooks if "hook-succeeded" in annotations["helm.sh/hook-delete-policy"]}, {"Job"})


@test
def a_rendered_job_that_changes_gets_a_new_name() -> None:
    def renamed(flat: dict[str, Json]) -> set[str]:
        names = Rendered(VALUES / "everything.yaml", nested(flat)).names("Job") - everything().names("Job")
        return {name.rpartition("-")[0] for name in names}

    equal(renamed({"global.image": "praetor:next"}), {"consul-prepare", "consul-server-acl-init", "consul-federation"})
    equal(renamed({"global.tls.serverAdditionalDNSSANs": ["a.example.com"]}), {"consul-prepare"})


@test
def the_repair_of_acls_has_the_account_and_the_plan_of_their_job() -> None:
    def identity(workload: Json) -> tuple[str, Json]:
        pod = workload["spec"]["template"]["spec"]
        return pod["serviceAccountName"], json.loads(pod["containers"][0]["env"][0]["value"])["plan"]

    (job,) = (one for one in everything().objects if one["kind"] == "Job" and "server-acl-init" in one["metadata"]["name"])
    equal(identity(everything().get("Deployment", "server-acl-repair")), identity(job))


@test
def acls_of_external_servers_are_repaired_only_on_request() -> None:
    def repairs(repair: Json, *values: Path | Json) -> bool:
        own = nested({"global.acls.repair": repair, "global.acls.manageSystemACLs": True, "global.name": "consul"})
        return "consul-server-acl-repair" in Rendered(*values, own).names("Deployment")

    external = (VALUES / "old-partition.yaml", nested({"global.acls.bootstrapToken": {"secretName": "token", "secretKey": "token"}}))
    equal([repairs(repair) for repair in ("-", None, False)], [True, True, False])
    equal([repairs(repair, *external) for repair in ("-", True)], [False, True])


@test
def jobs_read_only_the_secrets_that_they_name() -> None:
    for job in ("prepare", "server-acl-init", "federation"):
        for rule in everything().get("Role", job)["rules"]:
            expect(rule["verbs"] == ["create"] or rule["resources"] == ["pods"] or rule["resourceNames"], f"{job}: {rule}")
    readable = everything().get("Role", "federation")["rules"][0]["resourceNames"]
    expect("consul-bootstrap-acl-token" not in readable, "the federation job can read the management token")


@test
def an_old_primary_installs_unchanged() -> None:
    file = VALUES / "old-primary.yaml"
    release = Rendered(file)
    equal(release.file("k8s-config", "config.json")["namespaces"], {"single": "default"})
    equal(list(release.plan("prepare")["required"]), ["global.gossipEncryption"])
    equal(set(release.plan("federation")["copy"]), {"caCert", "caKey", "gossipEncryptionKey"})
    equal([port["port"] for port in release.get("Service", "server")["spec"]["ports"]][:2], [8500, 8501])
    annotations = release.get("Deployment", "mesh-gateway")["spec"]["template"]["metadata"]["annotations"]
    equal(annotations["consul.hashicorp.com/gateway-wan-port"], "31001")
    equal(annotations["consul.hashicorp.com/service-meta-consul-wan-federation"], "1")
    text = notes(file)
    expect("names HashiCorp's image hashicorp/consul-enterprise:1.9.4-ent" in text and "mirroringK8S defaults to false" in text, text)
    equal(text.split("These values are ignored:")[1].split(), ["connectInject.centralConfig", "server.enterpriseLicense"])


@test
def an_old_file_is_told_which_defaults_have_changed() -> None:
    def changed(flat: dict[str, Json]) -> list[str]:
        return [line.split()[0] for line in notes(nested(flat)).splitlines() if "; the default was " in line]

    equal(changed({}), [])
    old = {"controller.enabled": True}
    equal(changed(old), ["server.replicas", "client.enabled", "connectInject.enabled", "dns.enableRedirection"])
    chosen = {"server.replicas": 3, "client.enabled": True, "dns.enableRedirection": True, "meshGateway.enabled": True}
    equal(changed(old | chosen), ["connectInject.enabled", "meshGateway.replicas"])


@test
def keys_of_older_and_newer_charts_are_listed_as_ignored() -> None:
    flat = {"global.dualStack": {"enabled": False}, "global.peering.tokenGeneration": {"serverAddresses": {"source": ""}}}
    equal(notes(nested(flat)).split("These values are ignored:")[1].split(), list(flat))
    refused({"global.bootstrapACLs": True}, "bootstrapACLs")


@test
def an_old_partition_installs_unchanged() -> None:
    release = Rendered(VALUES / "old-partition.yaml")
    equal(release.names("StatefulSet"), set())
    servers = {"hosts": ["192.0.2.10"], "httpPort": 8500, "grpcPort": 8502, "tls": False}
    equal(release.plan("prepare")["external"], {"servers": servers, "partition": "k8s", "token": None})
    client = release.file("client-config", "agent.json")
    equal((client["partition"], client["retry_join"]), ("k8s", ["192.0.2.10"]))
    equal(release.file("client-config", "extra.json"), {"node_meta": {"platform": "kubernetes"}})


@test
def clients_may_list_pods_only_to_join_through_them() -> None:
    query = 'provider=k8s namespace=mesh label_selector="component=server"'
    release = Rendered(SECURE, {"client": {"enabled": True, "join": [query]}})
    equal(release.file("client-config", "agent.json")["retry_join"], [query])
    equal(release.get("Role", "client")["rules"], [{"apiGroups": [""], "resources": ["pods"], "verbs": ["list"]}])
    equal(release.get("RoleBinding", "client")["subjects"][0]["name"], "consul-client")
    other = Rendered(SECURE, {"client": {"enabled": True, "join": ["provider=aws tag_key=role tag_value=server"]}})
    expect("consul-client" not in other.names("Role"), "clients may list pods without provider=k8s")


@test
def mirroring_is_on_unless_an_old_file_leaves_it_unset() -> None:
    mirror = {"mirror": {"prefix": ""}}
    equal(everything().file("k8s-config", "config.json")["namespaces"], mirror)
    explicit = Rendered(VALUES / "old-partition.yaml", nested({"connectInject.consulNamespaces.mirroringK8S": True}))
    equal(explicit.file("k8s-config", "config.json")["namespaces"], mirror)


@test
def only_the_controller_of_a_secondary_logs_in_at_the_primary() -> None:
    release = Rendered(VALUES / "secondary.yaml", nested({"syncCatalog.enabled": True}))
    method = "consul-k8s-component-auth-method"
    equal(release.file("k8s-config", "config.json")["login"], {"method": f"{method}-dc2", "datacenter": "dc1"})
    equal(release.file("k8s-config", "sync-catalog.json")["login"], {"method": method})
    equal(release.plan("acls")["token"], {"name": "consul-federation", "key": "replicationToken"})
    script = release.get("StatefulSet", "server")["spec"]["template"]["spec"]["containers"][0]["command"][-1]
    expect("-config-dir=/consul/userconfig/consul-federation" in script and "initial_management" not in script, script)


@test
def each_stage_configures_the_agents_and_tells_the_check() -> None:
    def rendered(flat: dict[str, Json]) -> tuple[Json, Json]:
        on = {"global.name": "consul", "global.gossipEncryption.autoGenerate": True, "global.tls.enabled": True, "global.acls.manageSystemACLs": True}
        release = Rendered(nested(on | flat))
        stages = release.plan("prepare")["change"]["server"]
        annotations = release.get("StatefulSet", "server")["spec"]["template"]["metadata"]["annotations"]
        equal(json.loads(annotations["consul.hashicorp.com/stages"]), stages)
        return stages, release.file("server-config", "agent.json")

    stages, agent = rendered({"global.gossipEncryption.stage": "accept", "global.tls.stage": "permissive", "global.acls.stage": "permissive"})
    equal(stages, {"gossip": "accept", "tls": "permissive", "acls": "permissive"})
    equal([agent["encrypt_verify_incoming"], agent["encrypt_verify_outgoing"], agent["acl"]["default_policy"]], [False, False, "allow"])
    equal([agent["ports"][name] for name in ("http", "https", "grpc", "grpc_tls")], [8500, 8501, 8502, 8502])
    expect("internal_rpc" not in agent["tls"], f"{agent['tls']}")
    stages, agent = rendered({})
    equal(stages, {"gossip": "enforce", "tls": "enforce", "acls": "enforce"})
    equal([agent["ports"]["http"], agent["ports"]["grpc"], agent["acl"]["default_policy"], "encrypt_verify_incoming" in agent], [-1, -1, "deny", False])
    relaxed = {"encrypt_verify_incoming": False, "acl": {"default_policy": "allow"}}
    equal(rendered({"server.extraConfig": relaxed, "global.tls.verify": False})[0], {"gossip": "send", "tls": "unverified", "acls": "permissive"})


@test
def a_server_change_restarts_only_the_servers() -> None:
    changed = Rendered(VALUES / "everything.yaml", nested({"server.extraConfig": {"log_level": "debug"}}))
    restarted = [pod["metadata"]["labels"]["component"] for pod in changed.pods() if pod not in everything().pods()]
    equal(restarted, ["server"])


@test
def the_snapshot_agent_has_its_own_token_and_needs_a_server() -> None:
    _, agent = everything().get("StatefulSet", "server")["spec"]["template"]["spec"]["containers"]
    expect("secrets" not in {mount["name"] for mount in agent["volumeMounts"]}, "it mounts the server's tokens")
    expect({"name": "consul-snapshot-agent-acl-token", "key": "token"} in everything().plan("prepare")["tokens"], "it has no token")
    equal(everything().plan("prepare")["required"], {"server.snapshotAgent.configSecret": {"name": "backups", "key": "config"}})
    wrong = {"enabled": True, "interval": "0s", "configSecret": {"secretName": "a"}}
    refused({"server": {"enabled": False, "snapshotAgent": wrong}}, "requires server.enabled", "must not be 0", "configSecret needs both")


@test
def jobs_tolerate_what_the_agents_do_unless_told_otherwise() -> None:
    def tolerated(flat: dict[str, Json]) -> set[str]:
        pods = Rendered(SECURE, nested(flat)).pods()
        return {str(pod["spec"].get("tolerations", [{}])[-1].get("key")) for pod in pods if "setup" in pod["spec"]["containers"][0]["command"]}

    agents: dict[str, Json] = {"server.tolerations": "- key: servers", "client.tolerations": [{"key": "clients"}], "client.enabled": True}
    equal(tolerated(agents), {"servers"})
    equal(tolerated(agents | {"global.acls.tolerations": [{"key": "jobs"}]}), {"jobs"})
    clients = {"global.enabled": False, "global.tls.enabled": False, "global.acls.manageSystemACLs": False, "connectInject.enabled": False}
    equal(tolerated(agents | clients | {"client.join": ["servers.example"]}), {"clients"})


@test
def an_agent_that_restarts_before_its_rollout_keeps_the_settings_of_its_pod() -> None:
    for kind, agent in (("StatefulSet", "server"), ("DaemonSet", "client")):
        pod = everything().get(kind, agent)["spec"]["template"]
        (volume,) = [one for one in pod["spec"]["volumes"] if one["name"] == "config"]
        own, shared = volume["projected"]["sources"]
        (item,) = own["downwardAPI"]["items"]
        annotation = pod["metadata"]["annotations"][item["fieldRef"]["fieldPath"].split("'")[1]]
        equal((item["path"], json.loads(annotation)), ("agent.json", everything().file(f"{agent}-config", "agent.json")))
        equal(shared["configMap"], {"name": f"consul-{agent}-config", "items": [{"key": "extra.json", "path": "extra.json"}]})


@test
def text_blocks_and_yaml_mean_the_same() -> None:
    text = {"tolerations": "- key: {{ .Release.Name }}\n", "nodeSelector": "disk: ssd\n", "annotations": "a/b: 1\n"}
    data = {"tolerations": [{"key": "test"}], "nodeSelector": {"disk": "ssd"}, "annotations": {"a/b": "1"}}
    one, other = (Rendered(SECURE, {"server": given}).get("StatefulSet", "server")["spec"]["template"] for given in (text, data))
    equal(one, other)
    equal((one["spec"]["tolerations"], one["metadata"]["annotations"]["a/b"]), ([{"key": "test"}], "1"))


@test
def the_cni_agent_gets_only_the_directories_that_it_uses() -> None:
    def rendered(**cni: Json) -> tuple[str, list[str], set[str]]:
        release = Rendered(SECURE, {"connectInject": {"cni": {"enabled": True} | cni}})
        daemons = release.get("DaemonSet", "cni")
        paths = [volume["hostPath"]["path"] for volume in daemons["spec"]["template"]["spec"]["volumes"]]
        return daemons["metadata"]["namespace"], paths, release.names("ResourceQuota")

    equal(rendered(cniBinDir="/home/bin"), ("mesh", ["/var/run/netns", "/", "/etc/cni/net.d", "/home/bin"], {"consul-cni"}))
    equal(rendered(multus=True, namespace="kube-system"), ("kube-system", ["/var/run/netns"], set()))
    text = notes(nested({"connectInject.cni": {"enabled": True, "autorotateToken": True}}))
    equal(text.split("These values are ignored:")[1].split(), ["connectInject.cni.autorotateToken"])


@test
def own_images_are_kept() -> None:
    images = {"global.image": "example.com/consul:1", "global.imageK8S": "example.com/hashicorp/consul-k8s-control-plane:1.7.13"}
    release = Rendered(SECURE, nested(images))
    equal({container["image"] for pod in release.pods() for container in pod["spec"]["containers"]}, {"example.com/consul:1"})


@test
def the_webhook_sees_only_pods_that_opted_in() -> None:
    release = Rendered(SECURE, nested({"connectInject.k8sAllowNamespaces": ["shop"]}))
    annotated, labelled = release.get("MutatingWebhookConfiguration", "connect-injector")["webhooks"]
    allowed = {"key": "kubernetes.io/metadata.name", "operator": "In", "values": ["shop"]}
    equal(annotated["namespaceSelector"]["matchExpressions"][-1], allowed)
    equal(labelled["namespaceSelector"]["matchExpressions"][-2:], [allowed, {"key": "connect-inject", "operator": "In", "values": ["enabled"]}])
    expect(annotated["matchConditions"][0]["expression"].startswith("has("), "every pod depends on the webhook")


@test
def only_the_gateway_api_needs_secrets_in_all_namespaces() -> None:
    def resources(enabled: bool) -> set[str]:
        role = Rendered(SECURE, nested({"connectInject.apiGateway.enabled": enabled})).get("ClusterRole", "connect-injector")
        return {name for rule in role["rules"] for name in rule["resources"]} & {"secrets", "deployments", "services"}

    equal(resources(True), {"secrets", "deployments", "services"})
    equal(resources(False), {"services"})


@test
def a_gateways_annotation_overrides_the_mesh_proxy() -> None:
    def chosen(value: str, **gateway: Json) -> Json:
        release = Rendered(SECURE, {"global": {"meshProxy": value}, "meshGateway": {"enabled": True, **gateway}})
        (container,) = release.get("Deployment", "mesh-gateway")["spec"]["template"]["spec"]["containers"]
        equal(release.file("k8s-config", "config.json")["values"]["global"]["meshProxy"], value)
        return json.loads(container["env"][-1]["value"]).get("meshProxy")

    equal([chosen("auto"), chosen("built-in")], [None, "built-in"])
    equal(chosen("built-in", annotations="consul.hashicorp.com/mesh-proxy: envoy"), "envoy")


@test
def misspelt_keys_and_wrong_types_are_refused() -> None:
    misspelt = {"server.replica": 3, "global.tls.enable": True, "conectInject.enabled": True, "ingressGateways.gateways": [{"name": "a", "servce": {}}]}
    refused(misspelt, "replica", "enable", "conectInject", "servce")
    refused({"global.acls.manageSystemACLs": "true", "meshGateway.service.nodePort": 70000}, "manageSystemACLs", "nodePort")
    refused({"server.extraConfig": "{,}"}, "server.extraConfig is not a JSON object")
    refused({"server.annotations": "just text"}, "is not a YAML map")


@test
def a_parent_chart_may_have_a_condition_and_its_own_globals() -> None:
    shared = nested({"global.environment": "production", "global.postgresql.password": "hunter2"})
    with tempfile.TemporaryDirectory() as scratch:
        parent = Path(scratch)
        shutil.copytree(CHART, parent / "charts/consul")
        dependency = {"name": "consul", "version": "*", "condition": "consul.enabled"}
        (parent / "Chart.yaml").write_text(json.dumps({"apiVersion": "v2", "name": "platform", "version": "1.0.0", "dependencies": [dependency]}))
        text = template(parent, shared, {"consul": SECURE | {"enabled": True}})
        expect("name: consul-server-acl-init" in text, "the dependency's values have no effect")
        expect(text == template(parent, {"consul": SECURE}), "the parent's values change the manifests")
        equal(template(parent, shared, {"consul": {"enabled": False}}).strip(), "")
    refused({"global.tsl.enabled": True, "enabled": False}, "global.tsl is not a value", "only as the condition")
    # Helm templates cannot read values.schema.json, so they duplicate its list of keys.
    known = json.loads((CHART / "values.schema.json").read_text())["properties"]["global"]["properties"]
    listed = (CHART / "templates/_values.tpl").read_text().partition("$known := list")[2].partition("-}}")[0].replace('"', "").split()
    equal(set(listed), {key for key in known if f"global.{key}" not in (CHART / "ignored.txt").read_text().split()})


@test
def unsupported_features_are_refused() -> None:
    paths = ["global.secretsBackend.vault.enabled", "global.cloud.enabled", "client.snapshotAgent.enabled"]
    refused(dict.fromkeys(paths, True), *(f"{path} is not supported" for path in paths))
    text = notes(nested(dict.fromkeys(paths, False)))
    expect("global.cloud" in text, text)
    refused({"global.peering.enabled": True}, "global.peering.enabled requires global.tls.enabled")


@test
def contradictions_are_refused() -> None:
    refused(
        {"externalServers.enabled": True, "global.acls.manageSystemACLs": True, "global.acls.bootstrapToken.secretName": "a"},
        "requires server.enabled: false",
        "requires externalServers.hosts",
        "require externalServers.k8sAuthMethodHost",
        "global.acls.bootstrapToken needs both secretName and secretKey",
    )
    refused(
        {"global.federation.enabled": True, "global.adminPartitions": {"enabled": True, "name": "k8s"}},
        "requires global.tls.enabled and meshGateway.enabled",
        "exclude each other",
        "requires global.enableConsulNamespaces",
        "requires externalServers.enabled",
    )
    refused(
        {
            "meshGateway": {"enabled": True, "service": {"type": "NodePort"}},
            "ingressGateways": {"enabled": True, "gateways": [{"name": "a"}, {"name": "connect-injector"}]},
            "terminatingGateways": {"enabled": True, "gateways": [{"name": "a"}]},
        },
        "NodePort requires service.nodePort",
        "gateway name a is already in use",
        "gateway name connect-injector is already in use",
    )


def undocumented(schema: Json, defaults: Json, prefix: str = "") -> Iterator[str]:
    """Yields the value paths that the chart's schema accepts but values.yaml lacks."""
    for key, inner in schema.get("properties", {}).items():
        if key not in defaults:
            yield prefix + key
        elif isinstance(defaults[key], dict):
            yield from undocumented(inner, defaults[key], f"{prefix}{key}.")


@test
def every_accepted_key_is_documented_or_reported_as_ignored() -> None:
    (defaults,) = parse((CHART / "values.yaml").read_text())
    schema = json.loads((CHART / "values.schema.json").read_text())
    equal(sorted(undocumented(schema, defaults)), (CHART / "ignored.txt").read_text().split())
    expect("ignored" not in notes(VALUES / "everything.yaml"), "supported values are reported as ignored")


def main() -> int:
    """Runs the tests and returns the exit status."""
    failed = 0
    for function in TESTS:
        if sys.argv[1:] and not any(name in function.__name__ for name in sys.argv[1:]):
            continue
        try:
            function()
            print(f"ok    {function.__name__}")
        except Failure as error:
            failed += 1
            print(f"FAIL  {function.__name__}: {error}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
