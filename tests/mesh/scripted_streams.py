"""Generated HTTP/2 clients with two streams. A fault on one stream must not affect the other."""

from dataclasses import dataclass
from typing import TYPE_CHECKING

import raw_http as raw
from datacenter import PATIENCE
from raw_http import frame, header_frames
from scripted_http import BROKEN, QUERIES, Application, Exchange, data_frames
from scripted_tcp import pattern

if TYPE_CHECKING:
    import random

STREAM_FAULTS = ("", "upload", "no response", "response")


@dataclass
class Stream:
    """The client's side of an exchange."""

    number: int
    exchange: Exchange
    window: int
    status: int = 0
    body: bytes = b""
    is_complete: bool = False
    is_reset: bool = False

    def has_ended(self) -> bool:
        return self.is_complete or self.is_reset

    def difference(self) -> str | None:
        wrong = self.exchange.difference(self.status, self.body if self.is_complete else BROKEN)
        return wrong and f"on stream {self.number}, {wrong}"


class Client(raw.Http2):
    """An HTTP/2 client that extends a stream's window only when it is exhausted, and only in `download`."""

    def __init__(self, address: tuple[str, int], window: int) -> None:
        super().__init__(raw.Entrance("", address[1], address=address[0]), window)
        self.connection.settimeout(PATIENCE)
        self.window = window
        self.streams: dict[int, Stream] = {}
        self.send(frame(raw.WINDOW_UPDATE, 0, 0, (1 << 20).to_bytes(4, "big")))

    def begin_upload(self, exchange: Exchange, application: Application) -> Stream:
        """Sends half of a request, and waits until the application has received its headers."""
        number = 2 * len(self.streams) + 1
        self.streams[number] = Stream(number, exchange, self.window)
        application.exchange = exchange
        length = [("content-length", str(exchange.upload))] if exchange.upload_framing == "length" else []
        self.send(header_frames(number, raw.pseudo(f"/?{exchange.query}", "POST") + length, end=False))
        self.send(data_frames(number, pattern(exchange.upload // 2), end=False))
        if not exchange.begun.wait(PATIENCE):
            raise TimeoutError(f"stream {number} did not reach the application")
        return self.streams[number]

    def end_upload(self, stream: Stream) -> None:
        size = stream.exchange.upload
        self.send(data_frames(stream.number, pattern(size)[size // 2 :], end=True))

    def download(self, stream: Stream) -> None:
        while not stream.has_ended():
            if not stream.window:
                stream.window = self.window
                self.send(frame(raw.WINDOW_UPDATE, 0, stream.number, self.window.to_bytes(4, "big")))
            self.receive()

    def receive(self) -> None:
        """Handles one frame."""
        if not (received := next(self.frames(), None)):
            raise ConnectionError("the proxy closed the connection")
        kind, flags, number, payload = received
        if kind == raw.PING and not flags & raw.ACK:
            self.send(frame(raw.PING, raw.ACK, 0, payload))
        if not (stream := self.streams.get(number)):
            return
        if kind == raw.HEADERS:
            stream.status = stream.status or raw.decode_status(payload)
        elif kind == raw.DATA:
            stream.body += payload
            stream.window -= len(payload)
        stream.is_reset |= kind == raw.RST_STREAM
        stream.is_complete |= kind in (raw.HEADERS, raw.DATA) and bool(flags & raw.END_STREAM)
        if stream.window < 0:
            raise ConnectionError(f"the proxy exceeded the window of stream {number}")


@dataclass
class Streams:
    """Two streams on one connection. `outer` has no fault, and pauses while `inner` runs."""

    outer: Exchange
    inner: Exchange
    pauses_in: str
    window: int
    sends_goaway: bool
    reset_code: int

    @classmethod
    def generate(cls, rng: random.Random, fault: str, protocol: str) -> Streams:
        outer, inner = (Exchange.generate(rng, one, QUERIES) for one in ("", fault))
        # The uploads of both streams must fit in the connection's initial HTTP/2 flow control window.
        outer.upload = min(outer.upload, 20_000)
        # With HTTP/2, reset the stream instead of closing the connection, which would break the other stream too.
        inner.is_reset |= protocol == "http2"
        return cls(outer, inner, rng.choice(("upload", "download")), rng.choice((500, 16_385, 65_535)), rng.random() < 0.3, rng.choice(raw.RESET_CODES))

    def play(self, address: tuple[str, int], application: Application) -> str | None:
        """Runs both streams, and returns any difference from direct exchanges."""
        try:
            with Client(address, self.window) as client:
                return self.interleave(client, application)
        except (ConnectionError, TimeoutError) as error:
            return repr(error)

    def interleave(self, client: Client, application: Application) -> str | None:
        outer = client.begin_upload(self.outer, application)
        if self.pauses_in == "download":
            client.end_upload(outer)
            while outer.window and not outer.has_ended():
                client.receive()
        inner = client.begin_upload(self.inner, application)
        if self.sends_goaway:
            client.send(frame(raw.GOAWAY, 0, 0, bytes(8)))
        if self.inner.fault == "upload":
            client.send(frame(raw.RST_STREAM, 0, inner.number, self.reset_code.to_bytes(4, "big")))
        else:
            client.end_upload(inner)
            client.download(inner)
        wrong = inner.difference()
        if self.pauses_in == "upload":
            client.end_upload(outer)
        client.download(outer)
        return outer.difference() or wrong
