"""Normalizes responses so that they can be compared between Consul and Praetor, and between runs."""

import contextlib
import json
import re
from functools import reduce
from operator import getitem
from typing import TYPE_CHECKING, NamedTuple

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
from steps import AGENTS, Json

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator

# Fields that vary between runs: times, hashes, indexes and error texts.
VOLATILE = {"CreateTime", "ExpirationTime", "CreatedAt", "UpdatedAt", "LegacyCreateTime", "LegacyUpdateTime", "LastContact"}
VOLATILE |= {"Hash", "ContentHash", "CustomizationHash", "CreateIndex", "ModifyIndex", "Index", "What"}
# Consul writes the status of these kinds in the background.
KINDS_WITH_STATUS = ("api-gateway", "http-route", "tcp-route")
IDENTITIES = [("Node", "CheckID"), ("Node", "ServiceID"), ("Node.Node", "Service.ID"), ("Gateway", "Service", "Port"), ("Gateway", "Service")]
ABSENT = "(absent)"
NOT_STORED = "(not stored)"


class Answer(NamedTuple):
    """A response. The status is the HTTP status or DNS response code. `text` explains an error, and is not compared."""

    status: int | str
    body: Json
    filtered_by_acls: bool = False
    text: str = ""
    has_index: bool = False


def comparable(value: Json) -> Json:
    """Drops run-dependent values and sorts map-ordered lists. Keeps only whether `CreateIndex` equals `ModifyIndex`."""
    if isinstance(value, list):
        return [comparable(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields = {name: comparable(item) for name, item in value.items() if name not in VOLATILE}
    if "What" in value:
        fields["Denied"] = "Permission denied" in value["What"]
    if "NodeChecks" in fields and "Checks" in fields:
        # See "`Checks` of a session" in the compatibility page.
        fields["NodeChecks"] = list(dict.fromkeys(fields["NodeChecks"] + fields.pop("Checks")))
    sort_by(fields.get("ServiceIdentities"), lambda identity: identity["ServiceName"])
    sort_by(fields.get("ExpandedPolicies"), lambda policy: (policy["Rules"].strip(), policy["Name"]))
    sort_by(fields.get("ExpandedRoles"), lambda role: role["Name"])
    if fields.get("Mode") == "transparent":
        sort_by(fields.get("Upstreams"), lambda upstream: upstream["DestinationName"] if upstream.get("CentrallyConfigured") else "")
    if fields.get("Kind") in KINDS_WITH_STATUS:
        fields.pop("Status", None)
    elif "CreateIndex" in value and not is_own(value):
        fields["(modified)"] = value["CreateIndex"] != value["ModifyIndex"]
    return fields


def is_own(record: Json) -> bool:
    """Whether the agents registered this record themselves at startup, which makes its history timing-dependent."""
    return record.get("Node") in AGENTS or record.get("Service") == "consul"


def sort_by(rows: Json, key: Callable[[Json], object]) -> None:
    if isinstance(rows, list):
        rows.sort(key=lambda row: json.dumps(key(row), sort_keys=True))


def settle_order(label: str, body: Json) -> None:
    """Sorts the lists that Consul orders at random or by generated ID. For all other lists, order is compared."""
    if not body:
        return
    if re.fullmatch(r"GET (session/(list|node)|query|acl/(policies|roles|tokens|binding-rules))", label):
        sort_by(body, lambda row: (row.get("ID") or row["AccessorID"], f"{row['CreateIndex']:20}"))
    elif label == "GET query execute":
        sort_by(body["Nodes"], lambda row: (row["Node"]["Node"], row["Service"]["ID"]))
    elif label == "GET agent/health":
        sort_by(body, lambda row: row["Service"]["ID"])
        for row in body if isinstance(body, list) else [body]:
            sort_by(row["Checks"], lambda check: check["CheckID"])
    elif label.startswith("GET catalog/services"):
        for tags in body.values():
            sort_by(tags, str)


def of_json(label: str, text: str) -> Json:
    body = json.loads(text)
    settle_order(label, body)
    if label.endswith(" update") and isinstance(body, dict) and body.get("CreateIndex") == 0:
        body[NOT_STORED] = True
    return comparable(body)


def of_dns(response: dns.message.Message, rename: Callable[[str], str]) -> Answer:
    """Normalizes a DNS response: sorts the shuffled records, and keeps only the name of an SOA, whose serial is a time."""

    def records(section: Json) -> list[str]:
        lines = [f"{rrset.name} SOA" if rrset.rdtype == dns.rdatatype.SOA else rrset.to_text() for rrset in section]
        # Sort by the last fields first, so that an SRV record's weight does not affect the order.
        return sorted(rename("\n".join(lines)).splitlines(), key=lambda line: line.split()[::-1])

    sections = {"Answer": response.answer, "Authority": response.authority, "Additional": response.additional}
    body = {name: records(section) for name, section in sections.items()} | {"Flags": dns.flags.to_text(response.flags)}
    return Answer(dns.rcode.to_text(response.rcode()), body)


class Difference(NamedTuple):
    place: str
    praetor: Json
    consul: Json


def identity(row: Json) -> str | None:
    """The key that identifies a check, an instance or a gateway's service within its list."""
    for paths in IDENTITIES:
        with contextlib.suppress(KeyError, TypeError):
            return json.dumps([reduce(getitem, path.split("."), row) for path in paths])
    return None


def by_identity(rows: list[Json]) -> dict[str | None, Json] | None:
    found = {identity(row): row for row in rows}
    return found if None not in found and len(found) == len(rows) else None


def list_differences(praetor: list[Json], consul: list[Json], place: str) -> Iterator[Difference]:
    """Pairs rows by identity where possible, so that a tolerated missing or reordered row hides no other difference."""
    ours, theirs = by_identity(praetor), by_identity(consul)
    pairs = []
    if len(praetor) != len(consul):
        yield Difference(place + " length", praetor, consul)
    if ours and theirs:
        common = [key for key in ours if key in theirs]
        if len(common) < len(ours) == len(theirs):
            yield Difference(place + " rows", list(ours), list(theirs))
        if common != [key for key in theirs if key in ours]:
            yield Difference(place + " order", list(ours), list(theirs))
        pairs = [(ours[key], theirs[key]) for key in common]
    elif len(praetor) == len(consul):
        if all(item in consul for item in praetor) and all(item in praetor for item in consul):
            yield Difference(place + " order", praetor, consul)
        else:
            pairs = list(zip(praetor, consul, strict=True))
    for pair in pairs:
        yield from differences(*pair, place + "[]")


def differences(praetor: Json, consul: Json, place: str = "") -> Iterator[Difference]:
    """Yields each path at which two bodies differ. The keys of a map of names are compared as a set, and appear as `*` in paths."""
    if praetor == consul:
        return
    if isinstance(praetor, dict) and isinstance(consul, dict):
        named = not any(key[:1].isupper() for key in [*praetor, *consul])
        if named and praetor.keys() != consul.keys():
            yield Difference(place + " names", sorted(praetor), sorted(consul))
        for key in sorted(consul.keys() & praetor.keys()) if named else consul | praetor:
            yield from differences(praetor.get(key, ABSENT), consul.get(key, ABSENT), f"{place}.{'*' if named else key}")
    elif isinstance(praetor, list) and isinstance(consul, list):
        yield from list_differences(praetor, consul, place)
    else:
        yield Difference(place or "body", praetor, consul)
