"""Minimal protobuf and WebAssembly encoding, which the standard library lacks."""

import io
from collections import defaultdict
from typing import Any


def number(value: int) -> bytes:
    """Encodes an unsigned varint (LEB128), as in protobuf and WebAssembly."""
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def sized(value: bytes) -> bytes:
    """Prefixes bytes with their length."""
    return number(len(value)) + value


def message(*values: tuple[int, bytes | str | int]) -> bytes:
    """Encodes a protobuf message of integers, strings, bytes and nested messages."""
    out = b""
    for field, value in values:
        if isinstance(value, int):
            out += number(field << 3) + number(value)
        else:
            out += number(field << 3 | 2) + sized(value.encode() if isinstance(value, str) else value)
    return out


def fields(data: bytes) -> defaultdict[int, list[Any]]:
    """Decodes a protobuf message into its values by field number."""
    stream, found = io.BytesIO(data), defaultdict(list)

    def read_number() -> int:
        byte = stream.read(1)[0]
        return byte & 0x7F | (read_number() << 7 if byte & 0x80 else 0)

    while stream.tell() < len(data):
        key, value = read_number(), read_number()
        found[key >> 3].append(stream.read(value) if key & 7 else value)
    return found


def _vector(*items: bytes) -> bytes:
    return number(len(items)) + b"".join(items)


def _section(ident: int, *items: bytes) -> bytes:
    return bytes([ident]) + sized(_vector(*items))


def _function(params: int, results: int) -> bytes:
    return b"\x60" + _vector(*[b"\x7f"] * params) + _vector(*[b"\x7f"] * results)


def _name(text: str) -> bytes:
    return sized(text.encode())


def header_adding_module(key: str, value: str) -> bytes:
    """A Proxy-Wasm (ABI 0.2.1) module that adds a header to each request."""

    def constant(of: int) -> bytes:
        return b"\x41" + number(of)

    signatures = [(5, 1), (0, 0), (1, 1), (2, 1), (2, 0), (3, 1)]
    # The host needs an allocator to pass in the configuration, which the module never reads.
    functions = {
        "proxy_abi_version_0_2_1": (1, b""),
        "proxy_on_memory_allocate": (2, constant(32)),
        "proxy_on_vm_start": (3, constant(1)),
        "proxy_on_configure": (3, constant(1)),
        "proxy_on_context_create": (4, b""),
        "proxy_on_request_headers": (
            5,
            b"".join(map(constant, (0, 0, len(key), len(key), len(value)))) + b"\x10\x00\x1a" + constant(0),
        ),
    }
    exports = [_name(name) + b"\x00" + number(index) for index, name in enumerate(functions, 1)]
    return b"".join(
        [
            b"\0asm\x01\0\0\0",
            _section(1, *(_function(*signature) for signature in signatures)),
            _section(2, _name("env") + _name("proxy_add_header_map_value") + b"\x00\x00"),
            _section(3, *(number(kind) for kind, _ in functions.values())),
            _section(5, b"\x00\x01"),
            _section(7, _name("memory") + b"\x02\x00", *exports),
            _section(10, *(sized(b"\x00" + code + b"\x0b") for _, code in functions.values())),
            _section(11, b"\x00" + constant(0) + b"\x0b" + sized((key + value).encode())),
        ]
    )
