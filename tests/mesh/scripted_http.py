"""Generated HTTP exchanges that either end may abort. A complete message must arrive intact, and a truncated one never as complete."""

import contextlib
import http.client
import queue
import socket
import threading
from dataclasses import dataclass, field, replace
from typing import IO, TYPE_CHECKING

import raw_http as raw
from datacenter import PATIENCE
from raw_http import frame, head, header_frames
from recorder import Request, read_body, read_fields
from scripted_tcp import pattern, reset

if TYPE_CHECKING:
    import random
    from collections.abc import Sequence

SIZES = (2, 900, 40_000)
QUOTED_QUERIES = ('q=up{job="api"}', "price>1&price<9")
QUERIES = ("a=b", "a=`|^\\[]", "%22%zz")
FAULTS = ("", "", "", "upload", "no response", "response")
BROKEN = b"broken"


def chunked(body: bytes, extension: bytes = b"") -> bytes:
    parts = [body[start : start + 100] for start in range(0, len(body), 100)]
    return b"".join(b"%x%s\r\n%s\r\n" % (len(part), extension, part) for part in [*parts, b""])


def data_frames(stream: int, body: bytes, *, end: bool) -> bytes:
    parts = [body[start : start + raw.FRAME_BYTES] for start in range(0, len(body), raw.FRAME_BYTES)]
    return b"".join(frame(raw.DATA, end and number == len(parts), stream, part) for number, part in enumerate(parts, 1))


@dataclass
class Exchange:
    """The scripted behavior of the client and the application."""

    query: str
    upload: int
    upload_framing: str
    download: int
    download_framing: str
    fault: str
    is_reset: bool
    """Whether the fault is a reset of the connection or stream, rather than an orderly close."""
    is_last: bool
    """Whether the application announces that it closes its connection after this exchange."""
    first_piece: int
    """Number of leading request bytes that are sent in a separate write."""
    begun: threading.Event = field(default_factory=threading.Event, repr=False)
    uploads: queue.Queue[bytes] = field(default_factory=queue.Queue, repr=False)
    target: str | None = None
    """The request target, as an HTTP/1 application received it."""
    arrivals: list[bool] = field(default_factory=list)
    """For each delivery of the request to the application, whether the connection was reused."""

    @classmethod
    def generate(cls, rng: random.Random, fault: str, queries: Sequence[str]) -> Exchange:
        framing = rng.choice(("length", "chunks", "close"))
        return cls(
            query=rng.choice(queries),
            upload=rng.choice(SIZES),
            upload_framing=rng.choice(("length", "chunks", "extensions")),
            download=rng.choice(SIZES),
            download_framing=framing,
            fault=fault,
            is_reset=framing == "close" or rng.random() < 0.5,
            is_last=rng.random() < 0.3,
            first_piece=rng.randrange(90),
        )

    def request(self) -> bytes:
        body, framing = pattern(self.upload), f"Content-Length: {self.upload}"
        if self.upload_framing != "length":
            body, framing = chunked(body, b";signature=" + b"a" * 64 if self.upload_framing == "extensions" else b""), "Transfer-Encoding: chunked"
        return head(f"/?{self.query}", framing, method="POST") + (body[: len(body) // 2] if self.fault == "upload" else body)

    def response(self) -> bytes:
        body = chunked(pattern(self.download)) if self.download_framing == "chunks" else pattern(self.download)
        fields = {"length": b"Content-Length: %d\r\n" % self.download, "chunks": b"Transfer-Encoding: chunked\r\n", "close": b""}[self.download_framing]
        fields += b"Connection: close\r\n" if self.is_last else b""
        return b"HTTP/1.1 200 OK\r\n" + fields + b"\r\n" + (body[: len(body) // 2] if self.fault == "response" else body)

    def play(self, client: socket.socket) -> str | None:
        """Runs the exchange, and returns any difference from an unproxied exchange. A fault closes the connection."""
        request = self.request()
        client.sendall(request[: self.first_piece])
        client.sendall(request[self.first_piece :])
        status, download = 0, BROKEN
        if self.fault == "upload":
            self.begun.wait(PATIENCE)
        else:
            with contextlib.suppress(ConnectionError, http.client.HTTPException), http.client.HTTPResponse(client) as response:
                response.begin()
                status, download = response.status, response.read()
        if self.fault:
            (reset if self.is_reset else socket.socket.close)(client)
        return self.difference(status, download)

    def difference(self, status: int, download: bytes) -> str | None:
        """Checks the client's response, once the application has seen the upload end."""
        upload = b"missing"
        with contextlib.suppress(queue.Empty):
            upload = self.uploads.get(timeout=PATIENCE)
        is_broken = download == BROKEN or status in (502, 503)
        must_break = any(self.arrivals) if self.fault == "idle close" else self.fault
        is_download_right = is_broken if must_break else download == pattern(self.download)
        is_upload_right = upload == (BROKEN if self.fault == "upload" else pattern(self.upload))
        if is_download_right and is_upload_right and len(self.arrivals) == 1 and self.target in (None, f"/?{self.query}"):
            return None
        return f"the client got {status} {download[:120]!r}, and the application {upload[:20]!r}"

    def arrive(self, *, is_reused: bool) -> Exchange:
        """Returns the application's action. An `idle close` races with the request on a reused connection, and is skipped on a new one."""
        self.arrivals.append(is_reused)
        self.begun.set()
        return replace(self, fault="no response" if is_reused else "") if self.fault == "idle close" else self


class Application:
    """The server side of `exchange`, in either HTTP version. Without an exchange, it returns 200."""

    def __init__(self) -> None:
        self.exchange: Exchange | None = None
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port: int = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=(self.listener.accept()[0],), daemon=True).start()

    def serve(self, connection: socket.socket) -> None:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        with contextlib.suppress(OSError, EOFError), connection, connection.makefile("rb") as stream:
            (self.serve_http2 if stream.peek(3).startswith(b"PRI") else self.serve_http1)(connection, stream)

    def serve_http1(self, connection: socket.socket, stream: IO[bytes]) -> None:
        for earlier, line in enumerate(stream):
            request = Request("", line.decode().split(" ")[1], read_fields(stream))
            if not (exchange := self.exchange):
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
                continue
            exchange.target = request.target
            exchange = exchange.arrive(is_reused=earlier > 0)
            with contextlib.suppress(OSError, EOFError, ValueError):
                read_body(stream, request)
            exchange.uploads.put(request.body if request.complete else BROKEN)
            if exchange.fault in ("", "response"):
                connection.sendall(exchange.response())
            if exchange.fault and exchange.is_reset:
                reset(connection)
            if exchange.fault or exchange.is_last or exchange.download_framing == "close":
                return

    def serve_http2(self, connection: socket.socket, stream: IO[bytes]) -> None:
        stream.read(24)
        connection.sendall(frame(raw.SETTINGS, 0, 0) + frame(raw.WINDOW_UPDATE, 0, 0, (1 << 30).to_bytes(4, "big")))
        uploads: dict[int, tuple[Exchange, bytearray]] = {}
        for kind, flags, number, payload in raw.read_frames(stream):
            if kind in (raw.SETTINGS, raw.PING) and not flags & raw.ACK:
                connection.sendall(frame(kind, raw.ACK, 0, payload if kind == raw.PING else b""))
            elif kind == raw.HEADERS and self.exchange:
                uploads[number] = self.exchange.arrive(is_reused=number > 1), bytearray()
            elif kind == raw.HEADERS:
                connection.sendall(header_frames(number, [(":status", "200")]))
            if number not in uploads:
                continue
            exchange, body = uploads[number]
            if kind == raw.DATA:
                body += payload
            if kind == raw.RST_STREAM:
                del uploads[number]
                exchange.uploads.put(BROKEN)
            elif kind in (raw.HEADERS, raw.DATA) and flags & raw.END_STREAM:
                del uploads[number]
                exchange.uploads.put(bytes(body))
                connection.sendall(http2_response(exchange, number))
                if exchange.fault and not exchange.is_reset:
                    return


def http2_response(exchange: Exchange, stream: int) -> bytes:
    frames = frame(raw.GOAWAY, 0, 0, stream.to_bytes(4, "big") + bytes(4)) if exchange.is_last else b""
    if exchange.fault != "no response":
        length = [("content-length", str(exchange.download))] if exchange.download_framing == "length" else []
        body = pattern(exchange.download // 2 if exchange.fault else exchange.download)
        frames += header_frames(stream, [(":status", "200"), *length], end=False) + data_frames(stream, body, end=not exchange.fault)
    if exchange.fault and exchange.is_reset:
        frames += frame(raw.RST_STREAM, 0, stream, raw.RESET_CODES[exchange.first_piece % 3].to_bytes(4, "big"))
    return frames
