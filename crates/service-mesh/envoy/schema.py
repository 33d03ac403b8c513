#!/usr/bin/env python3
"""Writes src/schema.txt: every message of Envoy's API that configures a proxy, with its fields and their validation rules.

    pip install xds-protos && ./schema.py ENVOY > src/schema.txt

The package xds-protos (Envoy's API, Apache-2.0) covers all extensions but lags behind Envoy's releases, so the descriptors that are
compiled into the binary ENVOY take precedence.
"""

import importlib
import pathlib
import re
import sys
from collections.abc import Iterator
from typing import Any

from google.protobuf.descriptor_pb2 import (
    DescriptorProto,
    FieldDescriptorProto,
    FileDescriptorProto,
)

VALIDATE = importlib.import_module("validate.validate_pb2")
# Packages with configuration messages, and with the xDS protocol.
PACKAGES = ("envoy/config", "envoy/extensions", "envoy/type", "envoy/service/discovery/v3", "xds", "udpa/type")
BOUNDS = ("gt", "gte", "lt", "lte", "min_len", "min_bytes", "max_len", "max_bytes", "min_items", "max_items")


def is_wanted(path: str) -> bool:
    """Whether a file belongs to an API version that the supported Envoy releases use."""
    parts = path.split("/")
    return path.startswith(PACKAGES) and "filter" not in parts[2:3] and not any(part.startswith("v2") for part in parts)


def packaged() -> Iterator[FileDescriptorProto]:
    """Returns the file descriptors of xds-protos, with their imports."""
    root = next(path for path in map(pathlib.Path, sys.path) if (path / "envoy" / "config").is_dir())
    paths = [path.relative_to(root) for package in PACKAGES for path in sorted((root / package).rglob("*_pb2.py"))]
    todo = [importlib.import_module(".".join(path.with_suffix("").parts)).DESCRIPTOR for path in paths if is_wanted(str(path))]
    seen = set()
    while todo:
        file = todo.pop()
        if file.name not in seen:
            seen.add(file.name)
            todo.extend(file.dependencies)
            yield FileDescriptorProto.FromString(file.serialized_pb)


def embedded(binary: bytes) -> Iterator[FileDescriptorProto]:
    """Extracts the file descriptors from a binary. Each starts with its name and package, and ends with its syntax."""
    for found in re.finditer(rb"\n([\x01-\x7f])([\w/]+\.proto)\x12", binary):
        end = binary.find(b"b\x06proto3", found.end())
        if found[1][0] == len(found[2]) and found[2].startswith((b"envoy/", b"xds/", b"cel/")) and end > 0:
            yield FileDescriptorProto.FromString(binary[found.start() : end])


def type_name(field: FieldDescriptorProto) -> str:
    """Returns the type of a field, without its cardinality."""
    return str(field.type_name.lstrip(".") or FieldDescriptorProto.Type.Name(field.type).removeprefix("TYPE_").lower())


def rules(declared: Any) -> Iterator[str]:
    """The protoc-gen-validate rules that src/rules.rs checks. Durations are in seconds."""
    for _, group in declared.ListFields():
        given = {option.name: value for option, value in group.ListFields()}
        if given.get("ignore_empty"):
            continue
        yield from (name for name in ("required", "skip", "defined_only", "well_known_regex") if given.get(name))
        for name in filter(given.__contains__, BOUNDS):
            bound = given[name]
            yield f"{name}={bound.ToNanoseconds() / 1e9 if hasattr(bound, 'nanos') else bound}"
        if "items" in given:
            yield from (rule for rule in rules(given["items"]) if rule != "required")


class Schema:
    """Messages and enumerations by name."""

    def __init__(self) -> None:
        self.declared: dict[str, Any] = {}
        self.found: dict[str, str] = {}

    def declare(self, scope: str, messages: Any, enums: Any) -> None:
        """Records the types of a file or message, replacing earlier definitions."""
        for one in (*messages, *enums):
            self.declared[f"{scope}.{one.name}"] = one
        for message in messages:
            self.declare(f"{scope}.{message.name}", message.nested_type, message.enum_type)

    def field_line(self, message: DescriptorProto, field: FieldDescriptorProto) -> str:
        """Formats a field for the schema: number, name, type, and its rules after a `|`."""
        of = self.declared.get(type_name(field))
        if isinstance(of, DescriptorProto) and of.options.map_entry:
            return f" {field.number} {field.name} map {' '.join(map(type_name, of.field))}"
        found = list(rules(field.options.Extensions[VALIDATE.rules]))
        if field.HasField("oneof_index"):
            required = message.oneof_decl[field.oneof_index].options.Extensions[VALIDATE.required]
            if required or found:
                found.append(f"choice={field.oneof_index}" if required else "optional")
        many = "*" if field.label == FieldDescriptorProto.LABEL_REPEATED else ""
        return f" {field.number} {field.name} {many}{type_name(field)}" + (f" | {' '.join(found)}" if found else "")

    def add(self, name: str) -> None:
        """Adds a type and all types reachable from it."""
        if name in self.found:
            return
        one = self.declared[name]
        if not isinstance(one, DescriptorProto):
            self.found[name] = " ".join(["enum", name, *(f"{v.name}={v.number}" for v in one.value)])
            return
        fields = sorted(one.field, key=lambda f: f.number)
        self.found[name] = "" if one.options.map_entry else "\n".join([name, *(self.field_line(one, f) for f in fields)])
        for inner in [type_name(f) for f in fields if f.type_name] + [f"{name}.{nested.name}" for nested in one.nested_type]:
            self.add(inner)


def main() -> None:
    """Prints the schema."""
    schema = Schema()
    files = [*packaged(), *embedded(pathlib.Path(sys.argv[1]).read_bytes())]
    for file in files:
        schema.declare(file.package, file.message_type, file.enum_type)
    for file in files:
        for message in file.message_type if is_wanted(file.name) else ():
            schema.add(f"{file.package}.{message.name}")
    print("# The fields of Envoy's API (https://github.com/envoyproxy/data-plane-api, Apache-2.0), written by schema.py.")
    print("\n".join(text for _, text in sorted(schema.found.items()) if text))


if __name__ == "__main__":
    main()
