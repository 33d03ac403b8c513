"""Two datacenters with every security feature on at once: `production.py PRAETOR ENVOY`, as root.

ACLs with default deny, TLS with auto_encrypt, gossip encryption, the operator's own root CA, and WAN federation through
mesh gateways. Each datacenter has a server and a client, configured by the files in `production/`.
"""

import json
import uuid
from pathlib import Path

from datacenter import Json, application, ask
from deployment import Deployment, answers, isolated, wait_for
from grpc_client import (
    BOOTSTRAP,
    FEATURES,
    LOGIN,
    LOGOUT,
    ROOTS,
    SERVERS,
    SIGN,
    Client,
    create_auth_method,
    csr,
    decode,
    jwt,
)

FILES = Path(__file__).resolve().parent / "production"
ADDRESS = {"dc1-server": "127.0.1.1", "dc1-client": "127.0.1.2", "dc2-server": "127.0.2.1", "dc2-client": "127.0.2.2"}
READ = 'node_prefix "" { policy = "read" } namespace_prefix "" { service_prefix "" { policy = "read" } }'
RULES = {
    "replication": 'acl = "write" operator = "write" '
    'namespace_prefix "" { acl = "write" service_prefix "" { policy = "read" intentions = "read" } }',
    "gateway": f'mesh = "write" service "gateway" {{ policy = "write" }} agent_prefix "" {{ policy = "read" }} {READ}',
    "dns": READ,
    # A service identity grants reads only in its own namespace, but this upstream is in another namespace.
    "api": f'namespace "shop" {{ service_prefix "api" {{ policy = "write" }} }} {READ}',
}
TOKEN = {name: str(uuid.uuid4()) for name in ["management", "web", *RULES, *ADDRESS]}
WEB_TO_API, API_TO_WEB = 9191, 9192


def at(agent: str, token: str = "management") -> dict[str, str]:
    """The CLI environment for talking to `agent`. Client agents get their TLS certificates from the mesh CA."""
    ca = "root.pem" if agent.endswith("client") else "consul-agent-ca.pem"
    return {
        "CONSUL_HTTP_ADDR": f"https://{ADDRESS[agent]}:8501",
        "CONSUL_GRPC_ADDR": f"http://{ADDRESS[agent]}:8502",
        "CONSUL_CACERT": ca,
        "CONSUL_HTTP_TOKEN": TOKEN.get(token, ""),
    }


def get(d: Deployment, agent: str, path: str, token: str = "management") -> Json:
    """Reads from the HTTPS API, verifying the agent's certificate."""
    env = at(agent, token)
    options = f"--cacert {env['CONSUL_CACERT']} -H 'X-Consul-Token: {env['CONSUL_HTTP_TOKEN']}'"
    return d.json(f"curl -sS --fail-with-body -m 20 {options} {env['CONSUL_HTTP_ADDR']}/v1/{path}")


def create_secrets(d: Deployment) -> None:
    """Creates the mesh CA, the agent TLS CA, the server certificates, and a file of secrets for each agent."""
    d.run("openssl ecparam -name prime256v1 -genkey -noout -out root.key")
    usage = "keyUsage=critical,keyCertSign,cRLSign"
    d.run(f"openssl req -x509 -new -key root.key -out root.pem -days 3650 -subj /CN=Example -addext {usage}")
    d.run("praetor tls ca create")
    gossip = d.run("praetor keygen")
    for agent, address in ADDRESS.items():
        tokens = f'agent = "{TOKEN[agent]}" dns = "{TOKEN["dns"]}"'
        text = f'encrypt = "{gossip}"\n'
        if agent.endswith("server"):
            d.run(f"praetor tls cert create -server -dc {agent[:3]} -node {agent} -additional-ipaddress {address}")
        if agent == "dc1-server":
            key, root = (json.dumps((d.dir / name).read_text()) for name in ["root.key", "root.pem"])
            text += f"connect {{ ca_config {{ private_key = {key} root_cert = {root} }} }}\n"
            tokens += f' initial_management = "{TOKEN["management"]}"'
        if agent == "dc2-server":
            tokens += f' replication = "{TOKEN["replication"]}"'
        (d.dir / f"{agent}.hcl").write_text(f"{text}acl {{ tokens {{ {tokens} }} }}\n")


def start_agent(d: Deployment, agent: str) -> None:
    """Starts an agent and waits until it reports a leader."""
    files = " ".join(f"-config-file '{FILES / name}.hcl'" for name in ["common", agent[4:], agent])
    own = f"-config-file {agent}.hcl -node {agent} -data-dir {agent} -bind {ADDRESS[agent]} -client {ADDRESS[agent]}"
    d.start(agent, f"praetor agent {files} {own}")
    wait_for(f"{agent} reports a leader", lambda: get(d, agent, "status/leader", "anonymous"))


def start_envoy(d: Deployment, agent: str, token: str, arguments: str) -> None:
    """Starts a proxy that a client agent configures."""
    admin = f"{ADDRESS[agent]}:{19000 + list(TOKEN).index(token)}"
    command = f"praetor connect envoy -admin-bind {admin} {arguments} -- --concurrency 1 -l warning --drain-time-s 1"
    d.start(f"{agent[:3]}-{token}", command, at(agent, token))


def start_gateway(d: Deployment, agent: str) -> None:
    """Starts the mesh gateway of a datacenter."""
    addresses = f"-address {ADDRESS[agent]}:8443 -wan-address {ADDRESS[agent]}:8443"
    start_envoy(d, agent, "gateway", f"-gateway mesh -register -service gateway -expose-servers {addresses}")


def federate(d: Deployment) -> None:
    """Brings up the primary, creates least-privilege tokens, and joins the secondary."""
    start_agent(d, "dc1-server")
    primary = at("dc1-server")
    d.run("praetor namespace create -name shop", primary)
    for name, rules in RULES.items():
        d.run(f"praetor acl policy create -name {name} -rules '{rules}'", primary)
    grants = {name: f"-policy-name {name}" for name in RULES}
    grants |= {agent: f"-node-identity {agent}:{agent[:3]}" for agent in ADDRESS}
    grants["web"] = "-service-identity web -policy-name dns"
    for name, grant in grants.items():
        d.run(f"praetor acl token create -secret {TOKEN[name]} {grant}", primary)
    start_agent(d, "dc1-client")
    start_gateway(d, "dc1-client")
    start_agent(d, "dc2-server")
    start_agent(d, "dc2-client")
    start_gateway(d, "dc2-client")


def deploy_services(d: Deployment) -> None:
    """Runs `api` in namespace `shop` of dc1 and `web` in dc2, each with the other as its upstream."""
    api, web = ("api", "shop", "dc1"), ("web", "default", "dc2")
    for (name, namespace, dc), other, port in [(api, web, API_TO_WEB), (web, api, WEB_TO_API)]:
        upstream = dict(zip(["destination_name", "destination_namespace", "datacenter"], other, strict=True))
        check = {"TCP": f"{ADDRESS[f'{dc}-client']}:{port + 12000}", "Interval": "1s"}
        sidecar = {"Port": port + 12000, "Check": check, "Proxy": {"Upstreams": [upstream | {"local_bind_port": port}]}}
        service = {"Name": name, "Namespace": namespace, "Port": application(name)}
        (d.dir / "service.json").write_text(json.dumps({"service": service | {"connect": {"sidecar_service": sidecar}}}))
        d.run("praetor services register service.json", at(f"{dc}-client", name))
        start_envoy(d, f"{dc}-client", name, f"-namespace {namespace} -sidecar-for {name}")


def check_discovery(d: Deployment) -> None:
    """HTTP and DNS queries cross the gateways in both directions."""
    wait_for("dc2 sees api", lambda: get(d, "dc2-client", "health/service/api?dc=dc1&ns=shop&passing", "web"))
    wait_for("dc1 sees web", lambda: get(d, "dc1-client", "health/service/web?dc=dc2&ns=default&passing", "api"))
    for agent, name, host in [
        ("dc2-client", "api.service.shop.ns.dc1.dc.consul", "dc1-client"),
        ("dc1-client", "web.service.dc2.consul", "dc2-client"),
    ]:
        assert d.run(f"dig +short @{ADDRESS[agent]} -p 8600 {name}") == ADDRESS[host], name


def check_security(d: Deployment) -> None:
    """Requests without permission are refused, and all certificates chain to the operator's root."""
    assert get(d, "dc2-client", "health/service/api?dc=dc1&ns=shop", "anonymous") == []
    gateways = "internal/federation-states/mesh-gateways"
    wait_for("both gateways are listed", lambda: set(get(d, "dc1-client", gateways, "gateway")) == {"dc1", "dc2"})
    assert get(d, "dc1-client", gateways, "anonymous") == {}
    for token in ["anonymous", "web"]:
        assert "403" in d.run("praetor kv put -datacenter dc1 key value", at("dc2-client", token), fails=True)
    for agent in ADDRESS:
        refusal = "no longer allowed" if agent.startswith("dc1") else "only in the primary datacenter"
        assert refusal in d.run("praetor acl bootstrap", at(agent, "anonymous"), fails=True)
        (d.dir / "leaf.pem").write_text(get(d, agent, "agent/connect/ca/leaf/web", "web")["CertPEM"])
        d.run("openssl verify -CAfile root.pem -untrusted leaf.pem leaf.pem")
        assert get(d, agent, "agent/self")["Stats"]["serf_lan"]["encrypted"] == "true"


def check_intentions(d: Deployment) -> None:
    """Mesh traffic is denied until an intention allows it, in whichever datacenter the intention was written."""
    wait_for("both directions are denied", lambda: ask(WEB_TO_API).status == ask(API_TO_WEB).status == 403)
    d.run("praetor intention create default/web shop/api", at("dc2-client"))
    wait_for("web reaches api", lambda: answers(WEB_TO_API, "api"))
    assert ask(API_TO_WEB).status == 403
    d.run("praetor intention create shop/api default/web", at("dc1-client"))
    wait_for("api reaches web", lambda: answers(API_TO_WEB, "web"))


def check_restart(d: Deployment) -> None:
    """After all agents were killed, writes are still there and running proxies get new configuration."""
    d.run("praetor kv put -datacenter dc2 key value", at("dc1-client"))
    for agent in ADDRESS:
        d.kill(agent)
    # The secondary starts first, so it has to manage without the primary.
    for agent in ["dc2-server", "dc2-client", "dc1-server", "dc1-client"]:
        start_agent(d, agent)
    assert d.run("praetor kv get key", at("dc2-client")) == "value"
    check_discovery(d)
    d.run("praetor intention delete shop/api default/web", at("dc1-client"))
    wait_for("api is denied again", lambda: ask(API_TO_WEB).status == 403)
    wait_for("web still reaches api", lambda: answers(WEB_TO_API, "api"))


def check_grpc_services(d: Deployment) -> None:
    """The public gRPC services work over TLS, in a namespace and across datacenters."""
    ca = (d.dir / "consul-agent-ca.pem").read_bytes()
    primary, secondary = (Client(f"{ADDRESS[agent]}:8503", ca) for agent in ["dc1-server", "dc2-server"])
    create_auth_method(d, at("dc1-server"), "-namespace shop")
    login = {1: "pods", 2: jwt(d, "api"), 4: "shop"}
    secondary.refuses("INVALID_ARGUMENT", LOGIN, login)
    token = TOKEN["login"] = secondary.login(login | {6: "dc1"})
    proxy = {2: "dc1-client", 6: "api-sidecar-proxy"}
    assert primary.call(BOOTSTRAP, proxy | {5: "shop"}, token=token)[3] == [b"shop"]
    assert primary.call(BOOTSTRAP, proxy, token=token)[3] == [b"shop"], "the token supplies the namespace"
    primary.refuses("NOT_FOUND", BOOTSTRAP, proxy | {5: "default"}, token=token)
    for client in [primary, Client(f"{ADDRESS['dc1-client']}:8502")]:
        assert client.resolves("api.service.consul", ADDRESS["dc1-client"], token=token, namespace="shop")
        assert not client.resolves("api.service.consul", ADDRESS["dc1-client"], token=token)
    secondary.call(LOGOUT, {1: token, 2: "dc1"})
    primary.refuses("UNAUTHENTICATED", FEATURES, {}, token=token)

    servers = secondary.call(SERVERS, {1: 1}, token=TOKEN["web"])[1]
    assert [decode(server)[2][0].decode() for server in servers] == [ADDRESS["dc2-server"]]
    domain = secondary.call(ROOTS, {}, token=TOKEN["web"])[2][0].decode()
    own, other = ({1: csr(d, f"URI:spiffe://{domain}/ns/{ns}/dc/dc2/svc/web")} for ns in ["default", "shop"])
    (d.dir / "leaf.pem").write_bytes(secondary.call(SIGN, own, token=TOKEN["web"])[2][0])
    d.run("openssl verify -CAfile root.pem -untrusted leaf.pem leaf.pem")
    secondary.refuses("PERMISSION_DENIED", SIGN, other, token=TOKEN["web"])


def check_default_gateway(d: Deployment) -> None:
    """Without Envoy, `connect envoy` runs a built-in gateway that routes server and namespaced traffic and has an admin API."""
    d.kill("dc1-gateway")
    (d.dir / "bin/envoy").unlink()
    start_gateway(d, "dc1-client")
    wait_for("web reaches api through the built-in gateway", lambda: answers(WEB_TO_API, "api"))
    check_discovery(d)
    admin = f"{ADDRESS['dc1-client']}:{19000 + list(TOKEN).index('gateway')}"
    kinds = {name.partition(".internal.")[0]: route["Route"] for name, route in d.json(f"curl -sS {admin}/routes").items()}
    assert kinds == {
        "api.shop.dc1": "local_service",
        "*.dc2": "remote_service",
        "server.dc1.consul": "local_server",
        "dc1-server.server.dc1.consul": "local_server",
        "server.dc2.consul": "remote_server",
        "*.server.dc2.consul": "remote_server",
    }, kinds
    assert 'consul_source_service="gateway"' in d.run(f"curl -sS {admin}/stats/prometheus")


def check_gateways_are_the_only_path(d: Deployment) -> None:
    """Checks that neither mesh traffic nor RPCs cross datacenters once the primary's mesh gateway is down."""
    d.kill("dc1-gateway")
    assert not answers(WEB_TO_API, "api")
    d.run("praetor catalog nodes -datacenter dc1", at("dc2-server"), fails=True)


def check_logs(d: Deployment) -> None:
    """Checks that no ACL token secret appears in any log."""
    for log in d.dir.glob("*.log"):
        text = log.read_text(errors="replace")
        assert not [name for name, secret in TOKEN.items() if secret in text], log.name


if __name__ == "__main__":
    with isolated("praetor", "envoy") as deployment:
        for step in [
            create_secrets,
            federate,
            deploy_services,
            check_discovery,
            check_security,
            check_intentions,
            check_restart,
            check_grpc_services,
            check_default_gateway,
            check_gateways_are_the_only_path,
            check_logs,
        ]:
            step(deployment)
