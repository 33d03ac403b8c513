"""HTTP clients that send exactly the bytes that they are given, valid or not."""

import contextlib
import re
import socket
import ssl
from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator
    from typing import IO, Self

    from recorder import Fields

TIMEOUT = 10.0
"""Timeout in seconds for a response that should be immediate. It is less than a route's default timeout."""

DATA, HEADERS, RST_STREAM, SETTINGS, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = 0, 1, 3, 4, 6, 7, 8, 9
END_STREAM, ACK, END_HEADERS = 1, 1, 4
HEADER_TABLE_SIZE, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE = 1, 3, 4
FRAME_BYTES = 16384
RESET_CODES = (0, 2, 8)
"""The HTTP/2 error codes NO_ERROR, INTERNAL_ERROR and CANCEL."""
CLOSED = (ConnectionError, ssl.SSLError)
"""The exceptions that mean the peer closed the connection. Timeouts are excluded."""


@dataclass
class Entrance:
    """A local proxy listener that test clients connect to."""

    name: str
    port: int
    tls: ssl.SSLContext | None = None
    sni: str | None = None
    source: str | None = None
    """The client's loopback address."""
    address: str = "127.0.0.1"

    def connect(self) -> socket.socket:
        connection = socket.create_connection((self.address, self.port), TIMEOUT, None if self.source is None else (self.source, 0))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.tls.wrap_socket(connection, server_hostname=self.sni) if self.tls else connection

    def exchange(self, data: bytes) -> bytes:
        """Sends bytes, and returns all that arrives until the proxy closes the connection."""
        with self.connect() as connection:
            with contextlib.suppress(*CLOSED):
                connection.sendall(data)
            return read_until(connection)


def unverified() -> ssl.SSLContext:
    """A TLS client context that does not verify the server's certificate."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def read_until(connection: socket.socket, end: bytes | None = None) -> bytes:
    """Reads until `end` has arrived or the connection is closed."""
    data = b""
    with contextlib.suppress(*CLOSED):
        while (end is None or end not in data) and (more := connection.recv(65536)):
            data += more
    return data


def head(target: str, *fields: str, method: str = "GET", host: str | None = "x") -> bytes:
    """The head of an HTTP/1.1 request."""
    lines = [f"{method} {target} HTTP/1.1", *([] if host is None else [f"Host: {host}"]), *fields, "", ""]
    return "\r\n".join(lines).encode("latin-1")


def statuses(responses: bytes) -> list[int]:
    """The status of each HTTP/1.1 response."""
    return [int(status) for status in re.findall(rb"HTTP/1\.[01] (\d{3}) ", responses)]


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """An HTTP/2 frame."""
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


def read_frames(stream: IO[bytes]) -> Iterator[tuple[int, int, int, bytes]]:
    """The type, flags, stream and payload of each frame, until the connection is closed."""
    with contextlib.suppress(*CLOSED):
        while len(start := stream.read(9)) == 9:
            yield start[3], start[4], int.from_bytes(start[5:], "big"), stream.read(int.from_bytes(start[:3], "big"))


def _string(text: str) -> bytes:
    length, data = bytearray([min(len(text), 127)]), text.encode("latin-1")
    if len(text) >= 127:
        rest = len(text) - 127
        while rest >= 128:
            length.append(rest & 127 | 128)
            rest >>= 7
        length.append(rest)
    return bytes(length) + data


def header_frames(stream: int, fields: Fields, *, end: bool = True) -> bytes:
    """A header block of literal fields, split into frames."""
    block = b"".join(b"\0" + _string(name) + _string(value) for name, value in fields)
    parts = [block[start : start + FRAME_BYTES] for start in range(0, len(block), FRAME_BYTES)]
    return b"".join(
        frame(CONTINUATION if number else HEADERS, (end and not number) | END_HEADERS * (number == len(parts) - 1), stream, part)
        for number, part in enumerate(parts)
    )


def pseudo(path: str, method: str = "GET", authority: str = "x") -> Fields:
    """The pseudo-headers of a request."""
    return [(":method", method), (":scheme", "http"), (":authority", authority), (":path", path)]


def decode_status(block: bytes) -> int:
    """Decodes `:status`, the first field of a response's HPACK block. The dynamic table size must be 0."""
    block = block.lstrip(b"\x20")
    if block[0] & 0x80:
        return (200, 204, 206, 304, 400, 404, 500)[block[0] - 0x88]
    value = block[2 : 2 + (block[1] & 0x7F)]
    if not block[1] & 0x80:
        return int(value)
    # In HPACK's Huffman code, the digits 0 to 2 take five bits, and 3 to 9 take six.
    bits, status = "".join(f"{byte:08b}" for byte in value), 0
    for _ in range(3):
        width, first = (5, 0) if bits.startswith("000") else (6, 0x19 - 3)
        status, bits = status * 10 + int(bits[:width], 2) - first, bits[width:]
    return status


@dataclass
class Outcome:
    """How a stream ended."""

    status: int = 0
    complete: bool = False
    """Whether the stream ended with END_STREAM, rather than a reset or a closed connection."""


class Http2:
    """An HTTP/2 connection whose settings have been exchanged."""

    def __init__(self, entrance: Entrance, window: int = 65535) -> None:
        self.connection = entrance.connect()
        self.stream = self.connection.makefile("rb")
        self.settings: dict[int, int] = {}
        own = ((HEADER_TABLE_SIZE, 0), (INITIAL_WINDOW_SIZE, window))
        payload = b"".join(key.to_bytes(2, "big") + value.to_bytes(4, "big") for key, value in own)
        self.send(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(SETTINGS, 0, 0, payload))
        for kind, flags, _, payload in self.frames():
            if kind == SETTINGS and flags & ACK:
                self.send(frame(SETTINGS, ACK, 0))
                return
            if kind == SETTINGS:
                items = (payload[start : start + 6] for start in range(0, len(payload), 6))
                self.settings |= {int.from_bytes(item[:2], "big"): int.from_bytes(item[2:], "big") for item in items}
        raise ConnectionError("the proxy does not speak HTTP/2")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.stream.close()
        self.connection.close()

    def send(self, data: bytes) -> None:
        with contextlib.suppress(*CLOSED):
            self.connection.sendall(data)

    def frames(self) -> Iterator[tuple[int, int, int, bytes]]:
        return read_frames(self.stream)

    def outcome(self, stream: int) -> Outcome:
        """Waits for the end of a stream. Frames of other streams are discarded."""
        seen = Outcome()
        for kind, flags, of, payload in self.frames():
            if kind == GOAWAY and any(payload[4:8]) or (kind, of) == (RST_STREAM, stream):
                break
            if (kind, of) == (HEADERS, stream) and seen.status < 200:
                seen.status = decode_status(payload)
            if of == stream and kind in (DATA, HEADERS) and flags & END_STREAM:
                seen.complete = True
                break
        return seen


def http2(entrance: Entrance, fields: Fields, body: bytes | None = None) -> Outcome:
    """One HTTP/2 request on a connection of its own."""
    with Http2(entrance) as client:
        client.send(header_frames(1, fields, end=body is None) + (b"" if body is None else frame(DATA, END_STREAM, 1, body)))
        return client.outcome(1)
