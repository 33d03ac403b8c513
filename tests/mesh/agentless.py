"""The public gRPC services of three servers, as proxies without a client agent use them: `agentless.py PRAETOR ENVOY`, as root."""

import json
import uuid

from datacenter import Json
from deployment import Deployment, isolated, wait_for
from google.protobuf.json_format import MessageToDict  # type: ignore[import-untyped]
from google.protobuf.struct_pb2 import Struct  # type: ignore[import-untyped]
from grpc_client import (
    BOOTSTRAP,
    DNS,
    FEATURES,
    LOGIN,
    LOGOUT,
    ROOTS,
    SERVERS,
    SIGN,
    TCP,
    UDP,
    Client,
    create_auth_method,
    csr,
    decode,
    encode,
    failure,
    jwt,
)

MANAGEMENT, UNKNOWN, NODE_ID = (str(uuid.uuid4()) for _ in range(3))
ADMIN = {"CONSUL_HTTP_ADDR": "127.0.1.1:8500", "CONSUL_HTTP_TOKEN": MANAGEMENT}
# The default token is privileged, to show that gRPC callers do not inherit it.
ACL = f"""acl {{ enabled = true default_policy = "deny"
  tokens {{ initial_management = "{MANAGEMENT}" default = "{MANAGEMENT}" dns = "anonymous" }} }}"""
PROXY_CONFIG = {"envoy_stats_tags": ["a=b"], "nested": {"number": 1.5, "flag": True}}


def http(d: Deployment, path: str, body: Json = None) -> Json:
    """Sends a GET to the first server's HTTP API, or a PUT if there is a `body`."""
    write = f"-X PUT -d '{json.dumps(body)}'" if body else ""
    text = d.run(f"curl -sS --fail-with-body -H 'X-Consul-Token: {MANAGEMENT}' {write} 127.0.1.1:8500/v1/{path}")
    return json.loads(text or "null")


def start_server(d: Deployment, n: int, flags: str) -> None:
    addresses = f"-bind 127.0.1.{n} -client 127.0.1.{n} -serf-wan-bind 127.0.2.{n} -advertise-wan 127.0.2.{n}"
    d.start(f"s{n}", f"praetor agent -server -node s{n} -data-dir s{n} {addresses} -grpc-port 8502 {flags}")


def join_server(d: Deployment, n: int) -> None:
    start_server(d, n, f"-retry-join 127.0.1.1 -hcl '{ACL}'")


def set_up(d: Deployment, _: Client) -> None:
    """Starts a leader, and a follower that receives all gRPC calls. The proxy is registered only in the catalog."""
    start_server(d, 1, f"-bootstrap-expect 1 -hcl '{ACL}'")
    wait_for("there is a CA", lambda: http(d, "connect/ca/roots")["Roots"])
    create_auth_method(d, ADMIN)
    defaults = {"Config": {"protocol": "http"}, "AccessLogs": {"Enabled": True}}
    http(d, "config", {"Kind": "proxy-defaults", "Name": "global"} | defaults)
    proxy = {"DestinationServiceName": "web", "Config": PROXY_CONFIG}
    services: list[Json] = [
        {"Service": "web", "Address": "10.1.2.3"},
        {"Service": "web-sidecar-proxy", "ID": "pod-proxy", "Kind": "connect-proxy", "Proxy": proxy},
        {"Service": "edge", "Kind": "mesh-gateway"},
    ]
    for service in services:
        node = {"Node": "virtual", "ID": NODE_ID, "Address": "10.0.0.1"}
        http(d, "catalog/register", node | {"Service": service | {"Port": 80}})
    join_server(d, 2)
    follower = ADMIN | {"CONSUL_HTTP_ADDR": "127.0.1.2:8500"}
    wait_for("the follower has caught up", lambda: "edge" in d.run("praetor catalog services -stale", follower))


def check_login(d: Deployment, client: Client) -> None:
    client.refuses('INVALID_ARGUMENT: auth method "x" not found', LOGIN, {1: "x", 2: jwt(d, "web")})
    client.refuses("UNAUTHENTICATED", LOGIN, {1: "pods", 2: jwt(d, "web")[:-8] + b"A" * 8})
    client.refuses("PERMISSION_DENIED", LOGIN, {1: "pods", 2: jwt(d, "stranger")})
    token = decode(client.call(LOGIN, {1: "pods", 2: jwt(d, "web"), 3: encode({1: "pod", 2: "shop/web-0"})})[1][0])
    stored = http(d, f"acl/token/{token[1][0].decode()}")
    assert stored["Description"] == 'token created via login: {"pod":"shop/web-0"}'
    assert stored["SecretID"] == token[2][0].decode()
    client.refuses("INVALID_ARGUMENT: token is required", LOGOUT, {})
    client.refuses("PERMISSION_DENIED", LOGOUT, {1: MANAGEMENT})
    for _ in range(2):
        client.call(LOGOUT, {1: stored["SecretID"]})
    assert http(d, "acl/tokens?authmethod=pods") in ([], None)


def check_authentication(_: Deployment, client: Client) -> None:
    for method in [FEATURES, SERVERS, ROOTS]:
        client.refuses("UNAUTHENTICATED: An ACL token must be provided", method, {})
        client.refuses("UNAUTHENTICATED: An ACL token must be provided", method, {}, token="anonymous")
        client.refuses("UNAUTHENTICATED: ACL not found", method, {}, token=UNKNOWN)
    features = map(decode, client.call(FEATURES, {}, token=MANAGEMENT)[1])
    assert {feature[1][0]: bool(feature[2]) for feature in features} == {1: True, 2: True, 3: True, 4: False}


def check_bootstrap(d: Deployment, client: Client) -> None:
    http(d, "acl/policy", {"Name": "proxy", "Rules": 'service "web-sidecar-proxy" { policy = "read" }'})
    token = http(d, "acl/token", {"Policies": [{"Name": "proxy"}]})["SecretID"]
    for request in [{2: "virtual", 6: "pod-proxy"}, {1: NODE_ID, 3: "pod-proxy"}]:
        found = client.call(BOOTSTRAP, request, token=token)
        assert b" ".join(found[n][0] for n in [2, 3, 4, 5, 8, 10]) == b"web default default dc1 virtual web"
        assert MessageToDict(Struct.FromString(found[6][0])) == PROXY_CONFIG | {"protocol": "http"}
        assert [json.loads(log)["name"] for log in found[9]] == ["Consul Listener Filter Log"]
    assert client.call(BOOTSTRAP, {2: "virtual", 6: "edge"}, token=MANAGEMENT)[10] == [b"edge"]
    client.refuses("PERMISSION_DENIED", BOOTSTRAP, {2: "virtual", 6: "edge"}, token=token)
    client.refuses("PERMISSION_DENIED", BOOTSTRAP, {2: "virtual", 6: "pod-proxy"})
    client.refuses("UNAUTHENTICATED: ACL not found", BOOTSTRAP, {2: "x", 6: "x"}, token=UNKNOWN)
    client.refuses("NOT_FOUND: Service not found", BOOTSTRAP, {2: "virtual", 6: "x"}, token=token)
    client.refuses("NOT_FOUND: node not found", BOOTSTRAP, {2: "x", 6: "pod-proxy"}, token=token)
    client.refuses("INVALID_ARGUMENT: Node ID or name required", BOOTSTRAP, {6: "pod-proxy"}, token=token)


def check_dns(_: Deployment, client: Client) -> None:
    for protocol in [UDP, TCP]:
        assert client.resolves("web.service.consul", "10.1.2.3", protocol, token=MANAGEMENT)
        assert not client.resolves("web.service.consul", "10.1.2.3", protocol)
        assert not client.resolves("web.service.consul", "10.1.2.3", protocol, token=UNKNOWN)
    client.refuses("INVALID_ARGUMENT", DNS, {1: bytes(12)})
    client.refuses("INTERNAL", DNS, {1: b"x", 2: UDP})


def check_ca(d: Deployment, client: Client) -> None:
    token = client.login({1: "pods", 2: jwt(d, "web")})
    roots = client.stream(ROOTS, {}, token=MANAGEMENT)
    first = next(roots)
    root, expected = decode(first[3][0]), http(d, "connect/ca/roots")["Roots"][0]
    for number, key in {1: "ID", 2: "Name", 4: "SigningKeyID", 5: "RootCert"}.items():
        assert root[number] == [expected[key].encode()], key
    assert (root[1], root[3], root[7]) == (first[1], [expected["SerialNumber"]], [1])
    assert decode(root[8][0])[1] == [2**64 - 62135596800], "the year 1"

    services = f"URI:spiffe://{first[2][0].decode()}/ns/default/dc/dc1/svc"
    (d.dir / "root.pem").write_bytes(root[5][0])
    (d.dir / "leaf.pem").write_bytes(client.call(SIGN, {1: csr(d, f"{services}/web")}, token=token)[2][0])
    d.run("openssl verify -CAfile root.pem leaf.pem")
    client.refuses("PERMISSION_DENIED", SIGN, {1: csr(d, f"{services}/db")}, token=token)
    client.refuses("PERMISSION_DENIED", SIGN, {1: csr(d, f"{services}/web")})
    client.refuses("INVALID_ARGUMENT: CSR is required", SIGN, {}, token=token)
    client.refuses("INVALID_ARGUMENT", SIGN, {1: "garbage"}, token=token)

    revoked = client.stream(ROOTS, {}, token=token)
    next(revoked)
    client.call(LOGOUT, {1: token})
    http(
        d, "connect/ca/configuration", {"Provider": "consul", "Config": {"PrivateKeyType": "ec", "PrivateKeyBits": 384}}
    )
    rotated = next(update for update in roots if update[1] != first[1])
    assert len(rotated[3]) == 2
    assert failure(revoked).startswith("UNAUTHENTICATED")


def check_server_discovery(d: Deployment, client: Client) -> None:
    """The server list tracks joins and failures, and ignores a catalog entry that poses as a server."""
    http(d, "catalog/register", {"Node": "fake", "Address": "10.6.6.6", "Service": {"Service": "consul"}})
    lan, wan = (client.stream(SERVERS, {1: flag}, token=MANAGEMENT) for flag in [0, 1])

    def expect(stream: Json, network: str, *numbers: int) -> None:
        ids = {node["Node"]: node["ID"] for node in http(d, "catalog/nodes")}
        wanted = {f"{ids[f's{n}']} {network}.{n} 1.21.4".encode() for n in numbers}
        lists = ({b" ".join(s[1] + s[2] + s[3]) for s in map(decode, update[1])} for update in stream)
        assert wanted in lists

    expect(lan, "127.0.1", 1, 2)
    expect(wan, "127.0.2", 1, 2)
    join_server(d, 3)
    wait_for("the third server has joined", lambda: http(d, "catalog/node/s3"))
    expect(lan, "127.0.1", 1, 2, 3)
    d.kill("s3")
    expect(lan, "127.0.1", 1, 2)


def check_without_acls_and_mesh(d: Deployment, _: Client) -> None:
    start_server(d, 4, "-bootstrap-expect 1 -hcl 'connect { enabled = false }'")
    client = Client("127.0.1.4:8502")
    assert len(client.call(FEATURES, {})[1]) == 4
    for method in [LOGIN, LOGOUT]:
        client.refuses("FAILED_PRECONDITION: ACL support disabled", method, {1: "x"})
    for method in [ROOTS, SIGN]:
        client.refuses("FAILED_PRECONDITION: Connect must be enabled", method, {})


def check_differences_from_consul(d: Deployment, client: Client) -> None:
    """Request sizes are limited, a leaf cannot carry a server's name, and a CA that is not ready returns a retryable error."""
    client.refuses("RESOURCE_EXHAUSTED", LOGIN, {1: "pods", 2: "x" * 200_000})
    web = f"URI:spiffe://{http(d, 'connect/ca/roots')['TrustDomain']}/ns/default/dc/dc1/svc/web"
    client.refuses("INVALID_ARGUMENT", SIGN, {1: csr(d, f"{web},DNS:server.dc1.consul")}, token=MANAGEMENT)
    start_server(d, 5, "-bootstrap-expect 1 -datacenter dc2 -hcl 'primary_datacenter = \"dc1\"'")
    Client("127.0.1.5:8502").refuses("UNAVAILABLE: the certificate authority is not init", SIGN, {1: csr(d, web)})


if __name__ == "__main__":
    with isolated("praetor", "envoy") as deployment:
        for step in [
            set_up,
            check_login,
            check_authentication,
            check_bootstrap,
            check_dns,
            check_ca,
            check_server_discovery,
            check_without_acls_and_mesh,
            check_differences_from_consul,
        ]:
            step(deployment, Client("127.0.1.2:8502"))
            print(f"ok: {step.__name__}", flush=True)
