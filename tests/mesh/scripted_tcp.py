"""Generated TCP connection lifecycles. Each end must see what it would see without proxies."""

import contextlib
import socket
import struct
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import TYPE_CHECKING

from datacenter import PATIENCE

if TYPE_CHECKING:
    import random

SIZES = (1, 700, 16_384, 70_000, 600_000)
ENDINGS = ("close", "half-close", "reset", "reset behind data", "early answer")


def reset(connection: socket.socket) -> None:
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    connection.close()


def receive(connection: socket.socket, size: int | None = None, piece: int = 65536) -> tuple[bytes, str]:
    """Reads `size` bytes, or until EOF. Returns the data and the connection's state: `open`, `closed` or `reset`."""
    data = bytearray()
    while len(data) != size:
        try:
            more = connection.recv(piece if size is None else min(piece, size - len(data)))
        except ConnectionResetError:
            return bytes(data), "reset"
        if not more:
            return bytes(data), "closed"
        data += more
    return bytes(data), "open"


def pattern(size: int) -> bytes:
    return (bytes(range(251)) * (size // 251 + 1))[:size]


def connect(address: tuple[str, int], listener: socket.socket) -> tuple[socket.socket, socket.socket]:
    """Opens a connection through the proxies, and returns its client and server sockets."""
    listener.settimeout(PATIENCE)
    ends = socket.create_connection(address, PATIENCE), listener.accept()[0]
    for end in ends:
        end.settimeout(PATIENCE)
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return ends


@dataclass
class Life:
    """The script of one connection. Side 0 is the client, and side 1 the application."""

    transfers: list[tuple[int, int]]
    """The sender and the size of each transfer."""
    piece: int
    """The size of each read."""
    closer: int
    ending: str
    last: int
    """The size of the transfers that end with a close."""

    @classmethod
    def generate(cls, rng: random.Random, ending: str) -> Life:
        transfers = [(rng.randrange(2), rng.choice(SIZES)) for _ in range(rng.randint(1, 3))]
        return cls(transfers, rng.choice((97, 65536)), rng.randrange(2), ending, rng.choice((0, *SIZES)))

    def play(self, ends: tuple[socket.socket, socket.socket]) -> list[tuple[bool, str]]:
        """For each transfer, whether it arrived whole, and the state of the connection after it."""
        closer, other = ends[self.closer], ends[1 - self.closer]
        with closer, other, ThreadPoolExecutor(1) as reader:

            def transfer(sender: socket.socket, size: int, then: str = "") -> tuple[bool, str]:
                reading = reader.submit(receive, other if sender is closer else closer, None if then else size, self.piece)
                sender.sendall(pattern(size))
                if then:
                    {"close": sender.close, "half-close": lambda: sender.shutdown(socket.SHUT_WR), "reset": lambda: reset(sender)}[then]()
                data, state = reading.result()
                return data == pattern(size), state

            seen = [transfer(ends[side], size) for side, size in self.transfers]
            if self.ending == "close":
                return [*seen, transfer(closer, self.last, "close")]
            if self.ending == "half-close":
                return [*seen, transfer(closer, self.last, "half-close"), transfer(other, self.last, "close")]
            if self.ending != "early answer":
                return [*seen, transfer(closer, 0 if self.ending == "reset" else 700, "reset")]
            answered = reader.submit(answer_early, closer)
            with contextlib.suppress(ConnectionError):
                while True:
                    other.sendall(bytes(1 << 16))
            answered.result()
            return [*seen, (receive(other, 700)[0] == pattern(700), "")]


def answer_early(connection: socket.socket) -> None:
    connection.recv(1)
    connection.sendall(pattern(700))
    connection.close()
