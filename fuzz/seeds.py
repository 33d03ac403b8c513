"""Derives seed inputs from recorded formats, examples, the manual and openapi.json, to cover new messages and endpoints."""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
# These constants must match src/input.rs and src/fixture/state.rs.
SEPARATOR = b"\n--\n"
ID = "11111111-1111-1111-1111-111111111111"
VALUES = {"id": ID, "session": ID, "node": "n1", "key": "a", "kind": "proxy-defaults", "address": "10.0.0.1", "state": "any"}
TYPES = "tests/white-box/tests/it/formats/types.txt"
RPC = "tests/white-box/tests/it/formats/rpc.txt"


def files(pattern: str) -> list[bytes]:
    return [file.read_bytes() for file in sorted(ROOT.glob(pattern))]


def documented(language: bytes) -> list[bytes]:
    """The code blocks of the manual."""
    return re.findall(b"```" + language + b"\n(.*?)```", b"".join(files("docs/**/*.md")), re.DOTALL)


def recorded(book: str, name: str) -> list[bytes]:
    """Returns the encoded examples of the type `name` in the file `book`. Each starts with its format byte."""
    lines = re.findall(rf"^(?:Tagged)?{name}\b\S* ([0-9a-f]+)$", (ROOT / book).read_text(), re.MULTILINE)
    return [bytes.fromhex(line) for line in lines]


def rpc_frames() -> Iterator[bytes]:
    # Wrap each command in a Request::Submit for the local datacenter, without a token.
    writes = [command[:1] + b"\0\0\0" + command[1:] + b"\0" for command in recorded(TYPES, "Command")]
    for request in recorded(RPC, "Request") + writes:
        yield b"\1" + (1).to_bytes(8, "little") + request


def snapshots() -> Iterator[bytes]:
    start, end = b"\1\0\x09\0\0", b"\1\x0d\2"
    for record in recorded(TYPES, "Record"):
        yield SEPARATOR.join([start, record, end])


def example(schemas: dict[str, Any], schema: dict[str, Any], name: str, depth: int) -> Any:
    """Builds an example value for a schema, with objects nested up to `depth`."""
    if "$ref" in schema:
        return example(schemas, schemas[schema["$ref"].rpartition("/")[2]], name, depth)
    if choices := schema.get("oneOf") or schema.get("anyOf") or schema.get("allOf"):
        return example(schemas, choices[0], name, depth)
    if "enum" in schema:
        return schema["enum"][0]
    kinds = schema.get("type", "string")
    if "array" in kinds:
        return [example(schemas, schema.get("items", {}), name, depth)] if depth else []
    if "object" in kinds:
        fields = schema.get("properties", {}).items()
        return {key: example(schemas, field, key, depth - 1) for key, field in fields} if depth else None
    if re.search("TTL|Timeout|Interval|Delay|After|wait", name):
        return "10s"
    if re.search("Partition|Namespace|Peer|Datacenter", name):
        return ""
    return True if "boolean" in kinds else VALUES.get(name.lower(), "web") if "string" in kinds else 1


def http_requests() -> Iterator[bytes]:
    """Requests for each API operation: bare, with each parameter in turn, and with a shallow and a deeply nested body."""
    document = json.loads((ROOT / "docs/reference/openapi.json").read_text())
    schemas = document["components"]["schemas"]
    for template, operations in document["paths"].items():
        path = re.sub(r"\{(\w+)\}", lambda match: VALUES.get(match[1], "web"), template)
        for method, operation in operations.items():
            line = f"{method.upper()} {path}"
            yield line.encode()
            for parameter in operation.get("parameters", []):
                if parameter.get("in") == "query":
                    value = example(schemas, parameter["schema"], parameter["name"], 0)
                    yield f"{line}?{parameter['name']}={str(value).lower()}".encode()
            for content in operation.get("requestBody", {}).get("content", {}).values():
                for depth in (1, 2, 4):
                    yield f"{line}\n\n{json.dumps(example(schemas, content.get('schema', {}), '', depth))}".encode()


def bodies(path: bytes) -> list[bytes]:
    return [request.partition(b"\n\n")[2] for request in http_requests() if request.startswith(b"PUT " + path)]


def pods() -> Iterator[bytes]:
    """Variants of the corpus's pod, one for each known annotation."""
    pod = json.loads((ROOT / "fuzz/corpus/admission_request/pod").read_text())
    annotations = pod["metadata"]["annotations"]
    for key in re.findall(r'^ +"([a-z0-9-]+)",$', (ROOT / "crates/k8s/core/src/inject/keys.rs").read_text(), re.MULTILINE):
        for value in ("true", "8080"):
            pod["metadata"]["annotations"] = annotations | {f"consul.hashicorp.com/{key}": value}
            yield json.dumps(pod).encode()


SOURCES: dict[str, Callable[[], Iterable[bytes]]] = {
    "acl_rules": lambda: documented(b"hcl"),
    "admission_request": pods,
    "config_entry": lambda: files("configs/entries/*.hcl") + documented(b"hcl"),
    "gossip_packet": lambda: recorded("gossip/src/formats.txt", "Packet"),
    "gossip_stream": lambda: recorded("gossip/src/formats.txt", "StreamMessage"),
    "hcl": lambda: files("configs/**/*.hcl") + documented(b"hcl"),
    "http_acl": http_requests,
    "http_register": lambda: bodies(b"/v1/catalog/register"),
    "http_request": http_requests,
    "http_service": lambda: bodies(b"/v1/agent/"),
    "json_config": lambda: files("configs/*.json") + documented(b"json"),
    "log_entry": lambda: [command[:1] + b"\0" + command[1:] for command in recorded(TYPES, "Command")],
    "mesh_import": lambda: files("configs/kubernetes/bookshop/*/*.yaml"),
    "rpc_frame": rpc_frames,
    "snapshot": snapshots,
    "tagged_record": lambda: [
        bytes([selector]) + message
        for selector, name in ((0, "Command"), (2, "QueryResult"), (3, "FullEntry"))
        for message in recorded(TYPES, name)
    ],
}


def derive(target: str) -> Iterable[bytes]:
    return SOURCES[target]() if target in SOURCES else []
