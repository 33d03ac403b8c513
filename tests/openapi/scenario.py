"""Valid requests for each operation. They fill the agent with data, and reach the responses that generated requests rarely do."""

import base64
import json
from typing import TYPE_CHECKING

import requests
from deployment import TIMEOUT, Deployment, wait_for
from description import Json

if TYPE_CHECKING:
    from conformance import Api

NODE = "one"


def services(api: Api) -> None:
    check = {"CheckID": "beat", "TTL": "1h", "Status": "passing"}
    proxy = {"Upstreams": [{"DestinationName": "db", "LocalBindPort": 9191}]}
    web = {"Name": "web", "Port": 8080, "Tags": ["v1"], "Meta": {"a": "b"}, "Check": check, "Locality": {"Region": "r"}}
    api("services_register", web | {"Connect": {"SidecarService": {"Proxy": proxy}}})
    api("services_register", {"Name": "plain", "Ports": [{"Name": "http", "Port": 80, "Default": True}]})
    api("services_register", {"Name": "gate", "Kind": "ingress-gateway", "Port": 8443})
    api("services_register", {"Name": "gone"})
    api("services_deregister", id="gone")
    api("checks_register", {"Name": "gone", "TTL": "1h"})
    api("checks_deregister", id="gone")
    for verb in ("fail", "warn", "pass"):
        api(f"checks_{verb}", id="beat")
    api("checks_update", {"Status": "passing", "Output": "fine"}, id="beat")
    api("services_maintenance", id="plain", query={"enable": "false"})
    api("services_get", id="web-sidecar-proxy")
    api("services_health_by_id", id="web")
    api("services_health_by_name", service="web")
    probe = {"Name": "ping", "Definition": {"HTTP": "http://db.invalid/", "Interval": "10s", "Header": {"A": ["b"]}}}
    api("catalog_register", {"Node": "far", "Address": "192.0.2.1", "Service": {"Service": "db"}, "Check": probe})
    api("catalog_deregister", {"Node": "gone"})
    wait_for("the sidecar is in the catalog", lambda: api("catalog_connect", service="web"))
    for name in ("catalog_service", "health_service", "health_connect", "health_checks", "changes_service", "changes_connect"):
        assert api(name, service="web")
    for name in ("catalog_node", "catalog_node_services", "health_node"):
        assert api(name, node=NODE)
    assert api("health_state", state="any")


def keys(api: Api) -> None:
    session = api("session_create", {"TTL": "1h", "NodeChecks": [], "ServiceChecks": [{"ID": "beat"}]})["ID"]
    api("session_destroy", id=api("session_create", {"NodeChecks": []})["ID"])
    assert api("session_renew", id=session) and api("session_info", id=session) and api("session_node", node=NODE)
    assert api("kv_put", b"value", key="key", query={"acquire": session})
    assert api("kv_get", key="key")
    api("kv_delete", key="gone")
    for name in ("changes_kv", "changes_keys"):
        assert api(name, prefix="key")["Changed"]
    api("history_enable", {"MaxAge": "1h"}, prefix="versioned")
    for value in (b"old", b"new"):
        api("kv_put", value, key="versioned")
    first = str(api("history_versions", key="versioned")[-1]["Index"])
    for name, parameter in (("history_entry", "at"), ("history_diff", "from"), ("history_revert", "to")):
        api(name, key="versioned", query={parameter: first})
    assert api("history_purge", key="versioned")["Purged"] == 2
    assert api("history_prefixes")
    api("history_disable", prefix="versioned")
    reads = [
        {"KV": {"Verb": "get", "Key": "key"}},
        {"Node": {"Verb": "get", "Node": {"Node": "far"}}},
        {"Service": {"Verb": "get", "Node": "far", "Service": {"ID": "db"}}},
        {"Check": {"Verb": "get", "Check": {"Node": "far", "CheckID": "ping"}}},
    ]
    api("txn_apply", reads)
    api("txn_apply", [*reads, {"KV": {"Verb": "set", "Key": "empty"}}])


def queries(api: Api) -> None:
    body = {"Name": "near", "Service": {"Service": "web", "Failover": {"Targets": [{"Datacenter": "dc2"}]}}}
    query = api("query_create", body)["ID"]
    api("query_update", body, id=query)
    for name in ("query_get", "query_execute", "query_explain"):
        api(name, id=query)
    api("query_delete", id=api("query_create", {"Name": "gone", "Service": {"Service": "db"}})["ID"])
    api("event_fire", b"payload", name="deploy")
    api("coordinate_update", {"Node": "far", "Coord": {"Vec": [0.1] * 8, "Error": 1, "Adjustment": 0, "Height": 0.1}})
    wait_for("the coordinate is stored", lambda: api("coordinate_node", node="far"))


def mesh(api: Api) -> None:
    get = {"Action": "allow", "HTTP": {"PathPrefix": "/", "Methods": ["GET"]}}
    resolver = {"Subsets": {"v1": {"Filter": "Service.Meta.a == b"}}, "Failover": {"*": {"Service": "web"}}, "RequestTimeout": "3s"}
    entries: list[Json] = [
        {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
        {"Kind": "service-defaults", "Name": "db", "Protocol": "http", "Meta": {"a": "b"}},
        {"Kind": "service-resolver", "Name": "db", "LoadBalancer": {"Policy": "random"}} | resolver,
        {"Kind": "service-splitter", "Name": "db", "Splits": [{"Weight": 99.5}, {"Weight": 0.5, "ServiceSubset": "v1"}]},
        {"Kind": "service-router", "Name": "db", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/a"}}, "Destination": {"Service": "web"}}]},
        {"Kind": "service-intentions", "Name": "db", "Sources": [{"Name": "web", "Permissions": [get]}]},
        {"Kind": "ingress-gateway", "Name": "gate", "Listeners": [{"Port": 80, "Protocol": "http", "Services": [{"Name": "web"}]}]},
        {"Kind": "terminating-gateway", "Name": "exit", "Services": [{"Name": "db"}]},
        {"Kind": "api-gateway", "Name": "edge", "Listeners": [{"Name": "a", "Port": 80, "Protocol": "http"}]},
        {"Kind": "http-route", "Name": "r", "Parents": [{"Name": "edge"}], "Rules": [{"Services": [{"Name": "web"}]}]},
        {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "web", "Consumers": [{"Peer": "two"}]}]},
    ]
    for entry in entries:
        api("config_put", entry)
        api("config_list", kind=entry["Kind"])
        api("config_get", kind=entry["Kind"], name=entry["Name"])
    api("config_delete", kind="service-defaults", name="gone")
    api("config_check")
    assert api("config_plan", {"Entries": entries[:1], "Delete": [{"Kind": "ingress-gateway", "Name": "gate"}]})["Changes"]
    assert api("config_txn", {"Entries": entries[:1], "Delete": [{"Kind": "service-defaults", "Name": "gone"}]})
    assert api("catalog_gateway_services", gateway="gate")
    wait_for("the gateway is in the catalog", lambda: api("health_ingress", service="web"))
    api("mesh_discovery_chain", service="db")
    api("mesh_discovery_chain_with_overrides", {"OverrideProtocol": "tcp"}, service="db")
    api("mesh_set_ca_configuration", api("mesh_get_ca_configuration"))
    identity = api("mesh_leaf", service="web")["ServiceURI"]
    api("mesh_authorize", {"Target": "db", "ClientCertURI": identity})
    api("mesh_proxy_configuration", id="web-sidecar-proxy")
    api("mesh_unregistered_proxy_configuration", {"Kind": "connect-proxy", "Name": "p", "Proxy": {"DestinationServiceName": "web"}})


def intentions(api: Api) -> None:
    pair = {"source": "plain", "destination": "web"}
    api("intentions_put", {"Action": "allow"}, query=pair)
    for name in ("intentions_get", "intentions_check", "intentions_delete"):
        api(name, query=pair)
    api("intentions_match", query={"by": "destination", "name": ["db", "none"]})
    body = {"SourceName": "a", "DestinationName": "b", "Action": "deny"}
    api("intentions_delete_by_id", id=api("intentions_create_with_id", body)["ID"])
    created = api("intentions_create_with_id", body)["ID"]
    api("intentions_update_by_id", body, id=created)
    api("intentions_get_by_id", id=created)


def lifecycle(api: Api, operations: str, body: Json, field: str, parameter: str) -> None:
    """Creates and deletes an object, then creates, updates and reads a second object, which is kept."""
    api(operations.format("delete"), **{parameter: api(operations.format("create"), body)[field]})
    key = {parameter: api(operations.format("create"), body)[field]}
    api(operations.format("update"), body, **key)
    api(operations.format("get"), **key)


def access(api: Api) -> None:
    lifecycle(api, "acl_{}_policy", {"Name": "reader", "Rules": 'key_prefix "" { policy = "read" }'}, "ID", "id")
    grants = {
        "Policies": [{"Name": "reader"}],
        "ServiceIdentities": [{"ServiceName": "web"}],
        "NodeIdentities": [{"NodeName": NODE, "Datacenter": "dc1"}],
        "TemplatedPolicies": [{"TemplateName": "builtin/service", "TemplateVariables": {"name": "db"}}],
    }
    lifecycle(api, "acl_{}_role", {"Name": "app"} | grants, "ID", "id")
    lifecycle(api, "acl_{}_token", {"Roles": [{"Name": "app"}]} | grants, "AccessorID", "accessor")
    api("acl_get_token", query={"expanded": "true"}, accessor=api.paths["acl_get_token"]["accessor"])
    api("acl_clone_token", {}, accessor=api("acl_create_token", {"ExpirationTTL": "1h"})["AccessorID"])
    api("acl_get_policy_by_name", name="reader")
    api("acl_get_role_by_name", name="app")
    api("acl_get_template", name="builtin/service")
    api("acl_preview_template", {"name": "web"}, name="builtin/service")
    lifecycle(api, "tenancy_{}_partition", {"Name": "team"}, "Name", "name")
    defaults = {"PolicyDefaults": [{"Name": "reader", "ID": None}], "Unknown": None}
    lifecycle(api, "tenancy_{}_namespace", {"Name": "shop", "ACLs": defaults}, "Name", "name")


def login(api: Api, deployment: Deployment) -> None:
    def encoded(data: bytes) -> str:
        return base64.urlsafe_b64encode(data).decode().rstrip("=")

    deployment.run("openssl genrsa -out jwt.key 2048")
    config = {"JWTValidationPubKeys": [deployment.run("openssl rsa -in jwt.key -pubout")]}
    lifecycle(api, "auth_{}_method", {"Name": "jwt", "Type": "jwt", "MaxTokenTTL": "1h", "Config": config}, "Name", "name")
    lifecycle(api, "auth_{}_binding_rule", {"AuthMethod": "jwt", "BindType": "service", "BindName": "web"}, "ID", "id")
    claims = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "RS256"}, {"sub": "web", "nbf": 1, "iat": 1, "exp": 2**32}))
    (deployment.dir / "claims").write_text(claims)
    deployment.run("openssl dgst -sha256 -sign jwt.key -out signature claims")
    jwt = f"{claims}.{encoded((deployment.dir / 'signature').read_bytes())}"
    api("auth_logout", token=api("auth_login", {"AuthMethod": "jwt", "BearerToken": jwt})["SecretID"])


def peering(api: Api, peer: str) -> None:
    def to_peer(method: str, path: str, body: Json) -> Json:
        response = requests.request(method, peer + path, json=body, timeout=TIMEOUT)
        assert response.ok, response.text
        return response.json()

    to_peer("PUT", "/v1/config", {"Kind": "exported-services", "Name": "default", "Services": [{"Name": "db", "Consumers": [{"Peer": "one"}]}]})
    to_peer("PUT", "/v1/catalog/register", {"Node": "far", "Address": "192.0.2.2", "Service": {"Service": "db"}})
    api("peering_establish", {"PeerName": "two"} | to_peer("POST", "/v1/peering/token", {"PeerName": "one"}))
    wait_for("db is imported", lambda: api("peering_imported_services") and api("health_service", service="db", query={"peer": "two"}))
    api("peering_get", name="two")
    api("peering_generate_token", {"PeerName": "gone"})
    api("peering_delete", name="gone")
    kind = "exportedservices"
    api("peering_put_resource", {"data": {"services": ["db"], "consumers": [{"peer": "two"}]}}, kind=kind, name="db")
    api("peering_get_resource", kind=kind, name="db")
    api("peering_list_resources", kind=kind)
    api("peering_delete_resource", kind=kind, name="gone")


def operate(api: Api) -> None:
    api("agent_join", address="127.0.0.1")
    api("agent_maintenance", query={"enable": "false"})
    api("agent_reload")
    api("operator_set_autopilot", api("operator_get_autopilot"))
    stale = {"Count": 1, "Pods": [{"Pod": "shop/web-0", "Namespace": "default", "Message": "Recreate it."}]}
    api("operator_report_pods", {"Cluster": "lab", "Release": "consul/consul", "Stale": stale})
    [old] = api("operator_list_keys")[0]["Keys"]
    new = {"Key": base64.b64encode(bytes(range(32))).decode()}
    api("operator_install_key", new)
    api("operator_use_key", new)
    api("operator_remove_key", {"Key": old})
    wait_for("the server is healthy", lambda: api("operator_autopilot_health"))


def play(api: Api, deployment: Deployment, peer: str) -> None:
    api.token = api("acl_bootstrap")["SecretID"]
    api("agent_set_token", {"Token": api.token}, kind="agent")
    api("operator_restore_snapshot", api("operator_save_snapshot"))
    for part in (operate, services, keys, queries, mesh, intentions, access):
        part(api)
    login(api, deployment)
    peering(api, peer)
    for name, operation in api.operations.items():
        if operation.method == "get" and name not in api.paths and "{" not in operation.path:
            api(name)
