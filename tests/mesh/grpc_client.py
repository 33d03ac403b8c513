"""A client of the public gRPC services, and the credentials that they take.

Messages are dictionaries keyed by Consul's field numbers. Nothing is generated from the product's .proto files, so a wrong
number there fails a test.
"""

import base64
import json
import socket
import time
from collections import defaultdict
from typing import TYPE_CHECKING

import grpc
import wire
from deployment import TIMEOUT, Deployment
from google.protobuf.empty_pb2 import Empty  # type: ignore[import-untyped]
from google.protobuf.unknown_fields import UnknownFieldSet  # type: ignore[import-untyped]

if TYPE_CHECKING:
    from collections.abc import Iterator

    from datacenter import Json

LOGIN, LOGOUT = "acl.ACLService/Login", "acl.ACLService/Logout"
FEATURES = "dataplane.DataplaneService/GetSupportedDataplaneFeatures"
BOOTSTRAP = "dataplane.DataplaneService/GetEnvoyBootstrapParams"
SERVERS = "serverdiscovery.ServerDiscoveryService/WatchServers"
DNS = "dns.DNSService/Query"
ROOTS, SIGN = "connectca.ConnectCAService/WatchRoots", "connectca.ConnectCAService/Sign"
TCP, UDP = 1, 2


def encode(message: Json) -> bytes:
    """Encodes a protobuf message from a dict of field numbers to integers, strings or bytes."""
    return b"".join(
        wire.number(field << 3) + wire.number(value) if isinstance(value, int) else wire.message((field, value))
        for field, value in message.items()
    )


def decode(data: bytes) -> Json:
    """Decodes a message into a list of values per field number."""
    fields = defaultdict(list)
    for field in UnknownFieldSet(Empty.FromString(data)):
        fields[field.field_number].append(field.data)
    return fields


class Client:
    """A gRPC client for one agent. The keyword arguments of its calls become `x-consul-*` metadata."""

    def __init__(self, address: str, ca: bytes | None = None) -> None:
        options = [("grpc.enable_http_proxy", 0)]
        if ca:
            self.channel = grpc.secure_channel(address, grpc.ssl_channel_credentials(ca), options)
        else:
            self.channel = grpc.insecure_channel(address, options)

    def stream(self, method: str, request: Json, **metadata: str) -> Iterator[Json]:
        call = self.channel.unary_stream(f"/hashicorp.consul.{method}", encode, decode)
        pairs = [(f"x-consul-{key}", value) for key, value in metadata.items()]
        return call(request, metadata=pairs, timeout=TIMEOUT, wait_for_ready=True)

    def call(self, method: str, request: Json, **metadata: str) -> Json:
        """Calls a method, and returns its first response."""
        return next(self.stream(method, request, **metadata))

    def refuses(self, expected: str, method: str, request: Json, **metadata: str) -> None:
        """Asserts that the call fails, and that `CODE: message` starts with `expected`."""
        actual = failure(self.stream(method, request, **metadata))
        assert actual.startswith(expected), f"{method}: expected {expected}, got {actual}"

    def login(self, request: Json) -> str:
        """Logs in, and returns the new token's secret."""
        return decode(self.call(LOGIN, request)[1][0])[2][0].decode()

    def resolves(self, name: str, address: str, protocol: int = UDP, **metadata: str) -> bool:
        """Whether the response to an A query contains the address."""
        labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
        query = bytes.fromhex("1234 0100 0001 0000 0000 0000") + labels + bytes.fromhex("00 0001 0001")
        response = self.call(DNS, {1: query, 2: protocol}, **metadata)[1][0]
        assert response[:2] == query[:2]
        return b"\0\4" + socket.inet_aton(address) in response


def failure(stream: Iterator[Json]) -> str:
    """Expects the stream to end before its next message, and returns its status."""
    try:
        return f"a response: {next(stream)}"
    except grpc.RpcError as error:
        return f"{error.code().name}: {error.details()}"


def create_auth_method(d: Deployment, env: dict[str, str], flags: str = "") -> None:
    """Creates the auth method `pods`, which maps each JWT subject except `stranger` to a service identity of that name."""
    d.run("openssl genrsa -out jwt.key 2048")
    config = {"JWTValidationPubKeys": [d.run("openssl rsa -in jwt.key -pubout")], "ClaimMappings": {"sub": "name"}}
    d.run(f"praetor acl auth-method create {flags} -name pods -type jwt -config '{json.dumps(config)}'", env)
    binding = "-bind-type service -bind-name ${value.name} -selector value.name!=stranger"
    d.run(f"praetor acl binding-rule create {flags} -method pods {binding}", env)


def jwt(d: Deployment, subject: str) -> bytes:
    """A signed JWT that the auth method `pods` accepts."""

    def part(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    claims = {"sub": subject, "iat": int(time.time()), "exp": int(time.time()) + 3600}
    message = part(b'{"alg":"RS256"}') + b"." + part(json.dumps(claims).encode())
    (d.dir / "jwt.message").write_bytes(message)
    d.run("openssl dgst -sha256 -sign jwt.key -out jwt.signature jwt.message")
    return message + b"." + part((d.dir / "jwt.signature").read_bytes())


def csr(d: Deployment, names: str) -> str:
    """A certificate request for these subject alternative names."""
    key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout leaf.key"
    return d.run(f"openssl req -new {key} -subj /CN=leaf -addext subjectAltName={names}")
