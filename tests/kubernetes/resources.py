"""Custom resources are synced to config entries, and their status explains any failure."""

import contextlib
import dataclasses
import json
from collections.abc import Iterator

import controller
from harness import Json, Release, expect, scenario, slow_scenario, until

# The prefix of all service names in this module, in case the release has no Consul namespaces.
PREFIX = "resources-"


def resource(kind: str, name: str, spec: Json, **metadata: Json) -> Json:
    """The manifest of a `consul.hashicorp.com` custom resource."""
    return {"apiVersion": "consul.hashicorp.com/v1alpha1", "kind": kind, "metadata": {"name": name, **metadata}, "spec": spec}


def intentions(name: str, destination: str, **source: Json) -> Json:
    """A ServiceIntentions manifest with the one source `web`."""
    return resource("ServiceIntentions", name, {"destination": {"name": destination}, "sources": [{"name": "web", **source}]})


@dataclasses.dataclass(frozen=True)
class Space:
    """A Kubernetes namespace and its Consul namespace."""

    release: Release
    name: str

    @property
    def query(self) -> str:
        """The query parameter that selects this Consul namespace."""
        return f"ns={self.release.consul_namespace(self.name)}"

    def apply(self, *manifests: Json) -> None:
        """Applies manifests."""
        self.release.cluster.apply(self.name, *manifests)

    def refusal(self, manifest: Json) -> str:
        """The API server's reason for refusing a manifest."""
        return self.release.cluster.run("kubectl", "apply", "-n", self.name, "-f-", stdin=json.dumps(manifest), check=False).stderr

    def delete(self, *targets: str, wait: bool = True) -> None:
        """Deletes resources (`KIND/NAME`), and waits for their finalizers."""
        self.release.cluster.kubectl("delete", "-n", self.name, *targets, f"--wait={wait}", "--timeout=120s")

    def entry(self, kind: str, name: str) -> Json:
        """A config entry, or `None`."""
        return self.release.api.get(f"/v1/config/{kind}/{name}?{self.query}")

    def reaches(self, kind: str, name: str, reason: str = "Synced") -> str:
        """Waits until a resource's status condition has this reason for its current generation. Returns the message."""

        def probe() -> Json:
            found = self.release.cluster.get(self.name, kind, name)
            condition = found.get("status", {}).get("conditions", [{}])[0]
            current = condition.get("observedGeneration") == found["metadata"]["generation"]
            expect(current and condition["reason"] == reason, str(condition))
            expect((condition["status"] == "True") == (reason == "Synced"), str(condition))
            return condition

        return str(until(f"{kind}/{name} is {reason}", probe)["message"])


@contextlib.contextmanager
def space(release: Release, name: str) -> Iterator[Space]:
    """A new namespace."""
    with release.cluster.namespace(PREFIX + name) as namespace:
        yield Space(release, namespace)


@scenario
def entries_follow_resources(release: Release) -> None:
    """Dependencies are retried, drift is repaired, the oldest resource wins, and deletion removes the entry."""
    api = PREFIX + "api"
    with space(release, "entries") as here:

        def sources() -> dict[str, str]:
            return {source["Name"]: source["Action"] for source in here.entry("service-intentions", api)["Sources"]}

        here.apply(resource("ServiceSplitter", api, {"splits": [{"weight": 100}]}), intentions("first", api, action="deny"))
        expect("protocol" in here.reaches("servicesplitter", api, "ConsulAgentError"), "the server's error is not shown")
        here.reaches("serviceintentions", "first")
        here.apply(resource("ServiceDefaults", api, {"protocol": "http"}), intentions("another", api, action="allow"))
        here.reaches("servicesplitter", api)
        expect("/first " in here.reaches("serviceintentions", "another", "DuplicateResourceError"), "the winner is not named")
        here.delete("serviceintentions/another")
        expect(sources() == {"web": "deny"}, f"the younger resource had an effect: {sources()}")

        # Add an intention behind the controller's back, with the request that the web UI uses.
        release.api.put(f"/v1/connect/intentions/exact?source=other&destination={api}&{here.query}", {"Action": "allow"})
        until("the added intention is removed", lambda: sources() == {"web": "deny"})

        here.apply(intentions("first", api, action="allow", onlyFrom="10.0.0.0/8"))
        message = here.reaches("serviceintentions", "first", "InvalidSpecError")
        expect(message == "spec.sources[0].onlyFrom: unknown field", message)
        expect(sources() == {"web": "deny"}, f"an invalid resource had an effect: {sources()}")

        def route_with(destination: Json) -> Json:
            here.apply(resource("ServiceRouter", api, {"routes": [{"destination": {"service": api, **destination}}]}))
            here.reaches("servicerouter", api)
            return here.entry("service-router", api)["Routes"][0]["Destination"]

        delay = route_with({"fault": {"delay": {"fixed": "7s", "percent": 0.5}}})["Fault"]["Delay"]
        expect(delay == {"Fixed": "7s", "Percent": 0.5}, f"the delay is {delay}")
        expect("Fault" not in route_with({}), "a removed field is still in the entry")

        here.delete(f"servicedefaults/{api}", f"servicesplitter/{api}", f"servicerouter/{api}", "serviceintentions/first")
        left = [kind for kind in ("service-defaults", "service-splitter", "service-intentions") if here.entry(kind, api)]
        expect(not left, f"entries outlived their resources: {left}")


@slow_scenario
def the_api_server_enforces_names(release: Release) -> None:
    """Singleton resources must have their fixed names, and the destination of a ServiceIntentions is immutable."""
    with space(release, "names") as here:
        for kind, name in (("ProxyDefaults", "global"), ("Mesh", "mesh"), ("ExportedServices", release.config["partition"])):
            expect(f"the name must be {name}" in here.refusal(resource(kind, "other", {})), f"{kind} accepts any name")
        here.apply(intentions("fixed", PREFIX + "a", action="deny"))
        expect("immutable" in here.refusal(intentions("fixed", PREFIX + "b", action="deny")), "the destination changed")
        here.delete("serviceintentions/fixed")


@slow_scenario
def entries_of_others_are_adopted_only_on_request(release: Release) -> None:
    """An entry written through the API is neither overwritten nor deleted until it has been migrated."""
    name = PREFIX + "legacy"
    migrate = {"consul.hashicorp.com/migrate-entry": "true"}
    with space(release, "migration") as here:
        # Apply an unrelated resource so that the controller creates the Consul namespace.
        here.apply(resource("ServiceDefaults", PREFIX + "own", {}))
        here.reaches("servicedefaults", PREFIX + "own")
        release.api.put(f"/v1/config?{here.query}", {"Kind": "service-defaults", "Name": name, "Protocol": "grpc"})

        here.apply(resource("ServiceDefaults", name, {"protocol": "http"}))
        here.reaches("servicedefaults", name, "ExternallyManagedConfigError")
        here.apply(resource("ServiceDefaults", name, {"protocol": "grpc"}))
        here.reaches("servicedefaults", name)
        here.delete(f"servicedefaults/{name}")
        expect("Meta" not in here.entry("service-defaults", name), "the entry was adopted")

        here.apply(resource("ServiceDefaults", name, {"protocol": "http"}, annotations=migrate))
        here.reaches("servicedefaults", name, "MigrationFailedError")
        here.apply(resource("ServiceDefaults", name, {"protocol": "grpc"}, annotations=migrate))
        here.reaches("servicedefaults", name)
        release.api.delete(f"/v1/config/service-defaults/{name}?{here.query}")
        until("the deleted entry is restored", lambda: here.entry("service-defaults", name))
        until("the repair is reported", lambda: any(e["reason"] == "DriftRepaired" for e in release.cluster.items(here.name, "events")))

        here.delete(f"servicedefaults/{name}", f"servicedefaults/{PREFIX}own")
        expect(not here.entry("service-defaults", name), "the adopted entry outlived its resource")


@slow_scenario
def only_a_deleted_resource_deletes_an_entry(release: Release) -> None:
    """Entries and external services outlive their CRD, also when it is created again and the controller restarts."""
    cluster, name, marker = release.cluster, PREFIX + "kept", PREFIX + "marker"
    with space(release, "kept") as here:
        service = {"name": name, "namespace": release.consul_namespace(here.name)}
        manifests = (
            resource("ServiceResolver", name, {"connectTimeout": "7s"}),
            resource("Registration", name, {"node": name, "address": "192.0.2.1", "service": service}),
        )

        def apply() -> None:
            here.apply(*manifests)
            here.reaches("serviceresolver", name)
            here.reaches("registration", name)

        def state() -> tuple[Json, Json]:
            return here.entry("service-resolver", name), release.api.get(f"/v1/catalog/service/{name}?{here.query}")

        apply()
        before = state()
        with (
            controller.deleted_crd(cluster, "serviceresolvers.consul.hashicorp.com"),
            controller.deleted_crd(cluster, "registrations.consul.hashicorp.com"),
        ):
            expect(state() == before, f"deleting the CRDs left {state()}")
        for is_restarted in (False, True):
            if is_restarted:
                controller.restart(release)
            until("the entry is reported", lambda: any(name in line and "have no resource" in line for line in controller.log(release).splitlines()))
            expect(state() == before, f"the empty CRDs left {state()}")
        apply()

        # The controller postpones deleting the config entry while it may not read the CRD.
        with controller.without_access(release, "customresourcedefinitions"):
            here.delete(f"serviceresolver/{name}", wait=False)
            here.apply(resource("ServiceResolver", marker, {}))
            here.reaches("serviceresolver", marker)
            expect(here.entry("service-resolver", name), "the entry was deleted although its CRD is unknown")
            cluster.kubectl("patch", "-n", here.name, f"serviceresolver/{name}", "--type=merge", "-p", '{"metadata": {"finalizers": null}}')
        until("the entry follows its resource, which lost its finalizer", lambda: not here.entry("service-resolver", name))
        here.delete(f"serviceresolver/{marker}", f"registration/{name}")
        expect(not state()[1], "the instance outlived its resource")
        release.api.put("/v1/catalog/deregister", {"Node": name})


@slow_scenario
def an_invalid_namespace_affects_no_other_entry(release: Release) -> None:
    """A named destination in the namespace `*`, or in an invalid namespace, gets a status but no entry."""
    name = PREFIX + "bystander"
    with space(release, "invalid") as here:
        here.apply(resource("ServiceDefaults", name, {"protocol": "http"}))
        here.reaches("servicedefaults", name)
        before = here.entry("service-defaults", name)
        for namespace in ("*", "no/name"):
            manifest = intentions("invalid", name, action="deny")
            manifest["spec"]["destination"]["namespace"] = namespace
            here.apply(manifest)
            here.reaches("serviceintentions", "invalid", "InvalidSpecError")
            here.delete("serviceintentions/invalid")
        expect(here.entry("service-defaults", name) == before, "another entry has changed")
        here.delete(f"servicedefaults/{name}")
        strays = [line for line in controller.log(release).splitlines() if " */" in line or "namespace no/name" in line]
        expect(not strays, f"the controller has used the namespace: {strays}")


@slow_scenario
def intentions_cover_all_namespaces(release: Release) -> None:
    """The destination `*/*` applies in every namespace, without changing any namespace's entries."""
    name = PREFIX + "auditor"
    with space(release, "wildcard") as here:

        def allowed() -> Json:
            return release.api.get(f"/v1/connect/intentions/check?source={name}&destination={here.name}/any")["Allowed"]

        here.apply(resource("ServiceDefaults", name, {"protocol": "http"}))
        here.reaches("servicedefaults", name)
        before = here.entry("service-defaults", name)
        expect(not allowed(), "the call is allowed without an intention")
        sources = [{"name": name, "namespace": "default", "action": "allow"}, {"name": "*", "namespace": "*", "action": "deny"}]
        here.apply(resource("ServiceIntentions", "all", {"destination": {"name": "*", "namespace": "*"}, "sources": sources}))
        here.reaches("serviceintentions", "all")
        expect(allowed(), "the intention does not apply")
        here.delete("serviceintentions/all")
        expect(not allowed(), "the intention outlived its resource")
        expect(here.entry("service-defaults", name) == before, "another entry has changed")
        here.delete(f"servicedefaults/{name}")


@slow_scenario
def a_needed_entry_blocks_its_deletion(release: Release) -> None:
    """The entry that sets the HTTP protocol is not deleted while a router needs it."""
    name = PREFIX + "routed"
    with space(release, "needed") as here:
        here.apply(resource("ServiceDefaults", name, {"protocol": "http"}), resource("ServiceRouter", name, {}))
        here.reaches("servicerouter", name)
        here.delete(f"servicedefaults/{name}", wait=False)
        here.reaches("servicedefaults", name, "ConsulAgentError")
        here.delete(f"servicerouter/{name}")
        until("the resource is gone", lambda: not release.cluster.get(here.name, "servicedefaults", name))
        expect(not here.entry("service-defaults", name), "the entry outlived its resource")


@slow_scenario
def external_services_are_registered(release: Release) -> None:
    """A Registration creates, moves and removes an instance. A terminating gateway that links the service gets ACL access."""
    name, gateway = PREFIX + "database", PREFIX + "egress"
    with space(release, "external") as here:
        namespace = release.consul_namespace(here.name)

        def register(node: str) -> None:
            check = {"checkId": name, "name": "up", "status": "passing", "serviceId": name}
            service = {"name": name, "namespace": namespace, "port": 5432}
            here.apply(resource("Registration", name, {"node": node, "address": "192.0.2.1", "service": service, "check": check}))
            here.reaches("registration", name)

        def nodes() -> list[str]:
            return [row["Node"]["Node"] for row in release.api.get(f"/v1/health/service/{name}?passing&{here.query}")]

        role = release.api.put("/v1/acl/role", {"Name": f"{release.full_name}-{gateway}-acl-role"})
        token = release.api.put("/v1/acl/token", {"Roles": [{"ID": role["ID"]}]})
        as_gateway = dataclasses.replace(release.api, token=token["SecretID"])

        def represents(service: str) -> bool:
            entry = {"Kind": "service-defaults", "Name": service}
            return as_gateway.raw("PUT", f"/v1/config?cas=1&{here.query}", entry).status == 200

        for node in (PREFIX + "one", PREFIX + "two"):
            register(node)
            expect(nodes() == [node], f"registered on {nodes()}, not on {node}")
        here.apply(resource("TerminatingGateway", gateway, {"services": [{"name": name}, {"name": PREFIX + "internal"}]}))
        until("the gateway may represent the service", lambda: represents(name))
        expect(not represents(PREFIX + "internal"), "a link alone granted service:write")

        here.delete(f"registration/{name}")
        expect(not nodes(), "the instance outlived its resource")
        until("the permission is revoked", lambda: not represents(name))
        here.delete(f"terminatinggateway/{gateway}")
        release.api.delete(f"/v1/acl/token/{token['AccessorID']}")
        release.api.delete(f"/v1/acl/role/{role['ID']}")
        for node in (PREFIX + "one", PREFIX + "two"):
            release.api.put("/v1/catalog/deregister", {"Node": node})
