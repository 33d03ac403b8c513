"""An HTTP/1.1 application that records exactly what it receives, and misbehaves on request."""

import contextlib
import socket
import threading
import time
from dataclasses import dataclass, field
from typing import IO, TYPE_CHECKING

if TYPE_CHECKING:
    import ssl

type Fields = list[tuple[str, str]]

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = b"Transfer-Encoding: chunked\r\n"
EMPTY = b"Content-Length: 0\r\n\r\n"
ENDLESS_BYTES = 256 << 20
"""The body size of `/endless`, far larger than all socket and proxy buffers combined."""

CANNED = {
    "/truncated-length": OK + b"Content-Length: 100\r\n\r\npartial",
    "/truncated-chunks": OK + CHUNKED + b"\r\n7\r\npartial\r\n",
    "/two-lengths": OK + b"Content-Length: 1\r\nContent-Length: 2\r\n\r\nab",
    "/repeated-length": OK + b"Content-Length: 2, 2\r\nConnection: close\r\n\r\nab",
    "/until-close": OK + b"\r\nwhole",
    "/coded": OK + b"Transfer-Encoding: gzip, chunked\r\n\r\n1\r\na\r\n0\r\n\r\n",
    "/large-head": OK + b"X-Large: " + b"a" * (50 << 10) + b"\r\n" + EMPTY,
    "/oversized-head": OK + b"X-Large: " + b"a" * (70 << 10) + b"\r\n" + EMPTY,
    "/many-fields": OK + b"".join(b"X-%d: 1\r\n" % number for number in range(120)) + EMPTY,
    "/hop-by-hop": OK + b"Connection: close, x-private\r\nKeep-Alive: timeout=9\r\nX-Private: 1\r\n" + EMPTY,
    "/trailers": OK + CHUNKED + b"Trailer: x-sum\r\nConnection: close\r\n\r\n1\r\na\r\n0\r\nx-sum: 7\r\n\r\n",
    "/early-hints": b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\n" + OK + b"Connection: close\r\n" + EMPTY,
    "/unasked-upgrade": b"HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n",
}
"""Canned raw responses, by request path. The connection is closed after each."""


@dataclass
class Request:
    """One request as it arrived. Field names are in lower case."""

    method: str
    target: str
    headers: Fields
    body: bytes = b""
    trailers: Fields = field(default_factory=list)
    complete: bool = False
    """Whether the body was complete according to its framing."""
    ended: bool = False
    """Whether the application has finished handling the request."""
    sent: int = 0
    """The number of bytes written so far in response to `/endless`."""

    def values(self, name: str) -> list[str]:
        return [value for key, value in self.headers if key == name]


def read_fields(stream: IO[bytes]) -> Fields:
    """Reads header or trailer fields up to the empty line."""
    fields = []
    while (line := stream.readline()) != b"\r\n":
        if not line:
            raise EOFError
        name, _, value = line.decode("latin-1").partition(":")
        fields.append((name.lower(), value.strip(" \t\r\n")))
    return fields


def read_body(stream: IO[bytes], request: Request) -> None:
    def take(size: int) -> None:
        data = stream.read(size)
        request.body += data
        if len(data) < size:
            raise EOFError

    if request.values("transfer-encoding"):
        while size := int(stream.readline(), 16):
            take(size)
            stream.readline()
        request.trailers = read_fields(stream)
    else:
        take(int(next(iter(request.values("content-length")), 0)))
    request.complete = True


class Recorder:
    """Answers 200 with its name, except on the paths of `CANNED` and these:

    `/websocket` accepts an upgrade and echoes, `/early` answers before it reads the body, `/never` waits until the connection closes,
    `/endless` sends a huge body, and `/slow` takes 50 ms. Query strings identify requests.
    """

    def __init__(self, name: str, tls: ssl.SSLContext | None = None) -> None:
        self.name = name
        self.tls = tls
        self.requests: list[Request] = []
        self.listener = socket.create_server(("127.0.0.1", 0), backlog=256)
        self.port: int = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def received(self, part: str) -> list[Request]:
        """The requests whose target contains `part`."""
        return [request for request in self.requests if part in request.target]

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, connection: socket.socket) -> None:
        with contextlib.suppress(OSError, EOFError, ValueError):
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if self.tls:
                connection = self.tls.wrap_socket(connection, server_side=True)
            with connection, connection.makefile("rb") as stream:
                while line := stream.readline():
                    method, _, rest = line.decode("latin-1").partition(" ")
                    request = Request(method, rest.rpartition(" ")[0], [])
                    self.requests.append(request)
                    try:
                        request.headers = read_fields(stream)
                        if not self.answer(request, stream, connection):
                            return
                    finally:
                        request.ended = True

    def answer(self, request: Request, stream: IO[bytes], connection: socket.socket) -> bool:
        """Responds to a request, and returns whether to keep the connection open."""
        path = request.target.partition("?")[0]
        body = f"i am {self.name}\n".encode()
        response = OK + b"Content-Length: %d\r\n\r\n" % len(body) + (b"" if request.method == "HEAD" else body)
        if path == "/early":
            connection.sendall(response)
            read_body(stream, request)
            return True
        read_body(stream, request)
        if path in CANNED:
            connection.sendall(CANNED[path])
        elif path == "/websocket" and request.values("upgrade"):
            connection.sendall(CANNED["/unasked-upgrade"])
            while line := stream.readline():
                connection.sendall(line)
        elif path == "/never":
            stream.read()
        elif path == "/endless":
            connection.sendall(OK + b"Content-Length: %d\r\n\r\n" % ENDLESS_BYTES)
            while request.sent < ENDLESS_BYTES:
                request.sent += connection.send(bytes(1 << 16))
        else:
            if path == "/slow":
                time.sleep(0.05)
            connection.sendall(response)
            return True
        return False
