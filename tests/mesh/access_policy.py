"""Intention conditions, dry runs and JWT rules."""

import base64
import hmac
import json
import socket
import ssl
import subprocess
from typing import Any

from cases import case
from datacenter import ANY_TTL, Datacenter, Json, application, ask, free_port, upstream

KEY = b"a key that only these tests know.."
DENY = 'default_intention_policy = "deny"'


def encoded(data: bytes) -> str:
    """Encodes a JWT segment as base64url."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def bearer(issuer: str, key: bytes = KEY, **claims: Json) -> dict[str, str]:
    """An Authorization header with a signed JWT."""
    message = ".".join(encoded(json.dumps(part).encode()) for part in ({"alg": "HS256"}, {"iss": issuer, **claims}))
    return {"Authorization": f"Bearer {message}.{encoded(hmac.digest(key, message.encode(), 'sha256'))}"}


def provider(dc: Datacenter, name: str, **more: Json) -> None:
    """Writes a `jwt-provider` entry that uses `name` as both its name and its issuer."""
    keys = json.dumps({"keys": [{"kty": "oct", "alg": "HS256", "k": encoded(KEY)}]})
    local = {"JWKS": base64.b64encode(keys.encode()).decode()}
    dc.entry("jwt-provider", name, Issuer=name, JSONWebKeySet={"Local": local}, **more)


def token(name: str, *claims: Json) -> Json:
    """A JWT requirement."""
    return {"Providers": [{"Name": name, "VerifyClaims": list(claims)}]}


def rule(action: str, path: str = "", **conditions: Json) -> Json:
    """An intention permission, limited to the prefix `path` if that is given."""
    return {"Action": action, **({"HTTP": {"PathPrefix": path}} if path else {}), **conditions}


def web(*permissions: Json) -> list[Json]:
    """Intention sources that consist only of `web`."""
    return [{"Name": "web", "Permissions": list(permissions)}]


def explain(dc: Datacenter, *args: str) -> str:
    """The output of `connect explain`."""
    command = [str(dc.programs.praetor), "connect", "explain", f"-http-addr=127.0.0.1:{dc.http}", *args]
    done = subprocess.run(command, capture_output=True, text=True, check=False, env={})
    return done.stdout + done.stderr


class Caller:
    """Connects to sidecars with the certificate of `web`, from any loopback address."""

    def __init__(self, dc: Datacenter) -> None:
        self.dc = dc
        leaf = dc.get("/v1/agent/connect/ca/leaf/web")
        (dc.dir / "web.pem").write_text(leaf["CertPEM"] + leaf["PrivateKeyPEM"])
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.context.check_hostname = False
        self.context.verify_mode = ssl.CERT_NONE
        self.context.load_cert_chain(dc.dir / "web.pem")

    def status(self, service: str, source: str, path: str = "/") -> int:
        """The status of one request; 0 if the connection is closed."""
        port = self.dc.get(f"/v1/agent/service/{service}-sidecar-proxy")["Port"]
        try:
            with (
                socket.create_connection(("127.0.0.1", port), 10, (source, 0)) as plain,
                self.context.wrap_socket(plain) as connection,
            ):
                connection.sendall(f"GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n".encode())
                return int(connection.recv(12)[9:] or 0)
        except OSError:
            return 0

    def gets(self, service: str, expected: dict[str, int], path: str = "/") -> None:
        """Waits until a request from each source address in `expected` gets the status listed for it."""
        self.dc.until(
            f"{service} answers {expected}",
            lambda: {source: self.status(service, source, path) for source in expected},
            lambda seen: seen == expected,
        )


def statuses(port: int, *cases: tuple[int, str, dict[str, Any]]) -> None:
    """Asserts the status of each request."""
    for status, path, how in cases:
        answer = ask(port, path, **how)
        assert answer.status == status, (status, path, how, answer)


def conditions(dc: Datacenter, port: int, application_port: int) -> None:
    """Checks intention conditions on addresses, hosts and ports, and their exclusions, for an HTTP service."""
    excluded = [{"HTTP": {"PathExact": "/not/path"}}, {"HTTP": {"Methods": ["put"]}, "Hosts": ["a.example"]}]
    sources = web(
        rule("allow", "/ip", IPs=["127.0.1.0/24", "2001:db8::/32"], Not=[{"IPs": ["127.0.1.2"]}]),
        rule("allow", "/remote", RemoteIPs=["203.0.113.0/24"]),
        rule("allow", "/self", RemoteIPs=["127.0.0.1"]),
        rule("deny", "/host", Hosts=["admin.example"]),
        rule("allow", "/host", Hosts=["*.example", "api.*"]),
        rule("allow", "/port", Ports=[application_port], MutualTLS=True),
        rule("allow", "/other", Ports=[1]),
        rule("allow", "/plain", MutualTLS=False),
        rule("allow", "/not", Not=excluded),
    )
    dc.entry("service-intentions", "api", Sources=sources)
    dc.ends(port, 200, "/port")
    Caller(dc).gets("api", {"127.0.1.1": 200, "127.0.1.2": 403, "127.0.2.1": 403}, "/ip")

    def via(addresses: str) -> dict[str, Any]:
        return {"headers": {"X-Forwarded-For": addresses}}

    allowed = ("a.example", "A.Example:8080", "a.example.", "api.internal")
    denied = ("example", "a.example.org", "ADMIN.example:80", "admin.example.")
    for host in ("x@admin.example", "a.example:x"):
        assert ask(port, "/host", host=host).status in (400, 403), host
    statuses(
        port,
        *((200, "/host", {"host": host}) for host in allowed),
        *((403, "/host", {"host": host}) for host in denied),
        *((403, path, {}) for path in ("/other", "/plain", "/not/path", "/not/x/../path")),
        (200, "/not", {"method": "PUT"}),
        (200, "/not", {"host": "a.example"}),
        (403, "/not", {"method": "PUT", "host": "a.example"}),
        (403, "/remote", via("203.0.113.7")),
        (403, "/ip", via("127.0.1.1")),
        (200, "/self", via("203.0.113.7")),
    )
    for flags, says in (
        ((), "permission 1 allows it depending on -source-ip"),
        (("-source-ip=127.0.1.1",), "permission 1 allows GET /ip"),
        (("-source-ip=127.0.1.2",), "no permission matches GET /ip"),
    ):
        text = explain(dc, "-path=/ip", *flags, "web", "api")
        assert says in text, text

    for hops, real, forged in (
        (1, "192.0.2.1, 203.0.113.7", "203.0.113.7, 192.0.2.1"),
        (2, "192.0.2.1, 203.0.113.7, 10.0.0.1", "203.0.113.7, 192.0.2.1, 10.0.0.1"),
    ):
        dc.entry("service-defaults", "api", Protocol="http", TrustedHops=hops)
        dc.ends(port, 200, "/remote", **via(real))
        statuses(port, (403, "/remote", via(forged)), (403, "/remote", {}), (403, "/ip", via("127.0.1.1, 127.0.1.1")))


def dry_run(dc: Datacenter, port: int) -> None:
    """Checks that dry-run intentions update counters but affect no request."""
    provider(dc, "trial", Reject=True, ClaimsToHeaders=[{"Claim": "sub", "Header": "x-user"}])
    dc.entry("service-intentions", "api", DryRun=True, Sources=[{"Name": "web", "Action": "allow"}])
    dc.ends(port, 403, "/self")
    dc.counts("api", "http.public_listener.rbac", "shadow_allowed")
    enforced = [{"Name": "web", "Action": "allow"}]
    dc.entry("service-intentions", "api", Sources=enforced, DryRunSources=web(rule("allow", JWT=token("trial"))))
    valid = bearer("trial", sub="ann")

    def shadow(headers: dict[str, str]) -> tuple[int, list[str]]:
        before = dc.stats("api", "http.public_listener.rbac.shadow")
        status, after = ask(port, headers=headers).status, dc.stats("api", "http.public_listener.rbac.shadow")
        return status, [name.rsplit("_", 1)[1] for name in after if after[name] != before.get(name)]

    dc.until("the dry run accepts the token", lambda: shadow(valid), lambda seen: seen == (200, ["allowed"]))
    assert shadow({}) == shadow(bearer("trial", b"wrong")) == (200, ["denied"])
    text = ask(port, headers=valid).text
    assert valid["Authorization"] in text and "x-user" not in text, text
    denied = dc.counts("api", "http.public_listener.rbac", "shadow_denied")
    text = explain(dc, f"-envoy-admin-endpoint=127.0.0.1:{dc.admins['api']}", "web", "api")
    assert "if enforced: web => api (precedence 9), permission 1 allows GET / with a valid JWT" in text, text
    assert f"and denied {denied}," in text, text


def tokens(dc: Datacenter, port: int) -> None:
    """Checks JWT handling: list-valued claims, 401 for invalid tokens, and copying claims to headers."""
    copies = [{"Claim": "sub", "Header": "x-user"}, {"Claim": "org.id", "Header": "x-org"}]
    provider(dc, "one", Reject=True, ClaimsToHeaders=copies)
    provider(dc, "two", ClaimsToHeaders=[copies[0], {"Claim": "sub", "Header": "x-two"}])
    provider(dc, "zone", ClaimsToHeaders=copies[:1], Locations=[{"Cookie": {"Name": "session"}}])
    sources = web(
        rule("allow", "/zone", JWT=token("zone")),
        rule("allow", "/admin", JWT=token("one", {"Path": ["groups"], "Contains": "admin"})),
        rule("allow", "/two", JWT=token("two")),
        rule("allow", "/open", Not=[{"JWT": token("one", {"Path": ["sub"], "Value": "banned"})}]),
    )
    dc.entry("service-intentions", "api", Sources=sources)
    dc.ends(port, 401, "/open", headers=bearer("one", b"wrong"))
    dc.ends(port, 403, "/admin")
    statuses(
        port,
        (200, "/admin", {"headers": bearer("one", groups=["dev", "admin"])}),
        (200, "/admin", {"headers": bearer("one", groups="admin")}),
        (403, "/admin", {"headers": bearer("one", groups=["administrator"])}),
        (403, "/admin", {"headers": bearer("two", groups=["admin"])}),
        (200, "/two", {"headers": bearer("two")}),
        (403, "/open", {"headers": bearer("one", sub="banned")}),
        (401, "/open", {"headers": bearer("one", exp=1)}),
        (401, "/open", {"headers": bearer("unknown")}),
        (401, "/open", {"headers": {"Authorization": "Bearer garbage"}}),
    )
    forged = {"X-User": "root", "X-Org": "root", "X-Two": "root"}
    for headers, expected in (
        ({}, []),
        (bearer("one", sub="ann", org={"id": 7}), ["x-org: 7", "x-user: ann"]),
        (bearer("two", sub="bob"), ["x-two: bob", "x-user: bob"]),
    ):
        answer = ask(port, "/open", headers={**forged, **headers})
        seen = sorted(line for line in answer.text.splitlines() if line.startswith(("x-user", "x-org", "x-two")))
        assert (answer.status, seen) == (200, expected), answer


@case(more=DENY)
def access_policy_of_requests(dc: Datacenter) -> None:
    """Conditions, dry runs and JWT options between two sidecars."""
    port, application_port = free_port(), application("api")
    dc.entry("service-defaults", "api", Protocol="http")
    dc.service("api", port=application_port)
    dc.service("web", upstream("api", port))
    conditions(dc, port, application_port)
    dry_run(dc, port)
    tokens(dc, port)


@case(envoy=("db",))
def access_policy_of_connections(dc: Datacenter) -> None:
    """Envoy and the built-in proxy enforce the same conditions on a TCP service, here under default allow."""
    port = application("db")
    dc.service("db", port=port)
    sidecar = {"SidecarService": {"Port": free_port(), "Address": "127.0.0.1", "Checks": [ANY_TTL]}}
    dc.service("db", ident="small", port=port, sidecar=False, Connect=sidecar)
    command = [str(dc.programs.praetor), "connect", "proxy", "-sidecar-for", "small"]
    dc.run("small", command, {"CONSUL_HTTP_ADDR": f"127.0.0.1:{dc.http}"})
    sources = web(
        rule("allow", IPs=["127.0.1.1"], MutualTLS=True),
        rule("deny", IPs=["127.0.0.0/16"], Ports=[port], Not=[{"IPs": ["127.0.3.0/24"]}]),
        rule("deny", Not=[{"Ports": [port]}]),
    )
    dc.entry("service-intentions", "db", Sources=sources, DryRunSources=[{"Name": "web", "Action": "deny"}])
    caller = Caller(dc)
    for proxy in ("db", "small"):
        caller.gets(proxy, {"127.0.1.1": 200, "127.0.1.2": 0, "127.0.3.1": 200, "127.1.0.1": 200})
    dc.counts("db", "connect_authz.rbac", "shadow_denied")
    assert dc.get("/v1/connect/intentions/check?source=web&destination=db") == {"Allowed": False}
    entry = {"Kind": "service-intentions", "Name": "db", "DryRunSources": web(rule("allow", Hosts=["a"]))}
    assert "incompatible with L7" in dc.call("PUT", "/v1/config", entry).text

    # A host condition makes both proxies authorize each request.
    dc.entry("service-defaults", "db", Protocol="http")
    for host, status in (("x", 403), ("admin", 200)):
        dc.entry("service-intentions", "db", Sources=web(rule("deny", Hosts=[host])))
        for proxy in ("db", "small"):
            caller.gets(proxy, {"127.0.1.2": status})
