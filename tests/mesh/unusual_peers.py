"""Clients and servers that the proxy's libraries would reject by default, and how the proxy reports rejections."""

import contextlib
import json
import ssl
import subprocess

import grpc
import raw_http as raw
from api_gateway import certificate, http_route, listener
from cases import case
from datacenter import PATIENCE, Datacenter, Json, ask, free_port, upstream
from disruptions import slow_greeter
from gateways import external
from raw_http import (
    Entrance,
    Http2,
    frame,
    head,
    header_frames,
    http2,
    pseudo,
    statuses,
    unverified,
)
from recorder import Recorder
from survival import total

CLOSE = "Connection: close"
LONG_NAME = "nightly-export-" * 5


def version_1(dc: Datacenter, name: str, ca: str, curve: str = "P-256", days: int = 2) -> tuple[str, str]:
    """Creates an X.509 version 1 certificate, which has no extensions. Returns the certificate and key files."""
    for command in (
        f"req -new -newkey ec -pkeyopt ec_paramgen_curve:{curve} -nodes -subj /CN={name} -keyout {name}.key -out {name}.csr",
        f"x509 -req -in {name}.csr -CA {ca}.pem -CAkey {ca}.key -days {days} -out {name}.pem",
    ):
        subprocess.run(["openssl", *command.split()], cwd=dc.dir, check=True, capture_output=True)
    return f"{dc.dir}/{name}.pem", f"{dc.dir}/{name}.key"


@case(proxies="built-in")
def unusual_tls_peers(dc: Datacenter) -> None:
    ca, _ = certificate(dc.dir, "ca", "ca.test")
    certificate(dc.dir, "impostor", "ca.test")
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    ports = {LONG_NAME: free_port(), "forged": free_port()}
    for name, issuer in zip(ports, ("ca", "impostor"), strict=True):
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(*version_1(dc, "server", issuer))
        external(dc, name, name, Recorder("app", server).port)
    dc.entry("terminating-gateway", "out", Services=[{"Name": name, "CAFile": f"{dc.dir}/ca.pem"} for name in ports])
    dc.gateway("terminating", "out")
    dc.service("web", *(upstream(name, port) for name, port in ports.items()))
    dc.reaches(ports[LONG_NAME], "app")
    assert ask(ports[LONG_NAME], "/until-close").text == "whole", "Python sends no close_notify"
    assert ask(ports[LONG_NAME], "/truncated-chunks").status != 200
    dc.until("the log has the reason", lambda: (ask(ports["forged"]).status, "UnknownIssuer" in dc.logs()), (503, True).__eq__)

    own = [(dc.dir / path).read_text() for path in version_1(dc, "own", "ca", "P-521")]
    dc.entry("inline-certificate", "own", Certificate=own[0], PrivateKey=own[1])
    secure = listener("secure", free_port(), certificates=("own",))
    secure["TLS"]["ClientCA"] = ca
    dc.entry("api-gateway", "api", Listeners=[secure])
    http_route(dc, "all", "secure", LONG_NAME)
    dc.gateway("api", "api")

    def status_with(issuer: str, days: int = 2) -> list[int]:
        client = unverified()
        client.load_cert_chain(*version_1(dc, "client", issuer, days=days))
        with contextlib.suppress(ConnectionRefusedError):
            return statuses(Entrance("gateway", secure["Port"], client).exchange(head("/", CLOSE)))
        return []

    dc.until("a client of the CA is admitted", lambda: status_with("ca"), [200].__eq__)
    assert status_with("impostor") == status_with("ca", days=-1) == []

    dc.built_in["out"] = False
    dc.restart("out")
    dc.reaches(ports[LONG_NAME], "app")


@case(proxies="built-in")
def unusual_http_peers(dc: Datacenter) -> None:
    log, app, gateway = dc.dir / "access.json", Recorder("app"), Entrance("gateway", free_port())
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"}, AccessLogs={"Enabled": True, "Type": "file", "Path": str(log)})
    dc.service("app", port=app.port)
    dc.entry("api-gateway", "api", Listeners=[listener("plain", gateway.port)])
    http_route(dc, "all", "plain", "app")
    dc.gateway("api", "api")
    dc.reaches(gateway.port, "app")

    pipelined = head('/odd<\xe9?"\xe9"', "X-Folded: a", " b") + head("/odd?<2>", CLOSE, host="a+b")
    assert statuses(gateway.exchange(pipelined)) == [200, 200]
    assert [(one.target, one.values("x-folded")) for one in app.received("/odd")] == [('/odd%3C%E9?"%E9"', ["a b"]), ("/odd?<2>", [])]
    assert ask(gateway.port, "/repeated-length").text == "ab"
    assert b"keep-alive" not in gateway.exchange(b"GET /until-close HTTP/1.0\r\nHost: x\r\nConnection: keep-alive\r\n\r\n")
    assert statuses(gateway.exchange(head("/", "Connection: Upgrade", "Upgrade: websocket"))) == [200], "a refused upgrade is the last request"
    with Http2(gateway) as client:
        cancelled = range(3, 150, 2)
        burst = [header_frames(n, pseudo("/")) for n in (1, *cancelled)] + [frame(raw.RST_STREAM, 0, n, b"\0\0\0\x08") for n in cancelled]
        client.send(b"".join(burst))
        assert client.outcome(1) == raw.Outcome(200, complete=True)

    for request in (head("/", "Cookie: " + "a" * 70_000), head("/", "Order Id: 7"), head("/named", host="a,b")):
        gateway.exchange(request)
    assert http2(gateway, [*pseudo("/"), ("connection", "close")]).status == 0

    def refusals() -> set[Json]:
        lines = map(json.loads, log.read_text().split("\n")[:-1])
        return {(line["response_code"], line["path"]) for line in lines if line["response_flags"] == "DPE"}

    dc.until("each refusal is logged", refusals, {(431, None), (400, None), (400, "/named"), (0, None)}.__eq__)
    assert [total(dc, "api", f"http.*downstream_rq_{name}") for name in ("4xx", "tx_reset")] == [3, 1]

    public = Entrance("public listener", dc.get("/v1/agent/service/app-sidecar-proxy")["Port"])
    assert public.exchange(head("/")) == b"", "a TLS alert would pass for a response"
    dc.until("the log explains it", dc.logs, lambda logs: "the client sent plaintext" in logs)


@case(proxies="built-in")
def grpc_over_a_unix_socket(dc: Datacenter) -> None:
    with contextlib.ExitStack() as stack:
        dc.entry("service-defaults", "rpc", Protocol="grpc")
        dc.service("rpc", port=slow_greeter(stack, "rpc"))
        dc.service("web", {"DestinationName": "rpc", "LocalBindSocketPath": f"{dc.dir}/rpc.sock"})
        dc.counts("web", "cluster.rpc", "membership_healthy")
        greet = stack.enter_context(grpc.insecure_channel(f"unix://{dc.dir}/rpc.sock")).unary_unary("/test.Greeter/Greet")
        # The second call takes its `:authority` from the HPACK dynamic table.
        assert [greet(b"", timeout=PATIENCE) for _ in range(2)] == [b"i am rpc"] * 2
