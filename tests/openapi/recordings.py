"""Checks that the responses recorded from Consul in tests/golden conform to the OpenAPI document."""

import json
import re
import sys
from collections import Counter
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from description import ROOT, Json, strict_document
from jsonschema import Draft202012Validator, validators
from jsonschema.exceptions import best_match

if TYPE_CHECKING:
    from collections.abc import Callable

UNKNOWN = object()
"""A sentinel for a value that is masked in the recorded response."""
AT_LEAST = {"catalog": 50, "health": 30, "kv": 30, "session": 10}
"""The minimum number of JSON bodies checked per tag, so that a bug in path matching cannot pass unnoticed."""


def sample(recorded: Json) -> Json:
    """Replaces a recording's placeholders with sample values. tests/golden/http/README.md lists them."""
    if isinstance(recorded, list):
        return [sample(item) for item in recorded]
    if isinstance(recorded, dict):
        if "<each>" in recorded:
            return [sample(recorded["<each>"])]
        if "<contains>" in recorded:
            return sample(recorded["<contains>"])
        return {key: sample(value) for key, value in recorded.items()}
    if not isinstance(recorded, str):
        return recorded
    if re.fullmatch(r"<(index.*|int|port)>|#\{\w+\}", recorded):
        return 1
    masked = dict.fromkeys(["<any>", "<nonempty>", "<object>", "<array>"], UNKNOWN)
    return (masked | {"<number>": 0.5, "<bool>": True}).get(recorded, recorded)


def tolerant(keyword: str, check: Callable[..., Json]) -> Callable[..., Json]:
    """Wraps a JSON Schema keyword's validator to skip masked values, and missing keys of objects marked with `...`."""

    def checked(validator: Json, value: Json, instance: Json, schema: Json) -> Json:
        if isinstance(instance, dict) and "..." in instance:
            if keyword == "required":
                return None
            if keyword == "additionalProperties":
                instance = {key: item for key, item in instance.items() if key != "..."}
        return None if instance is UNKNOWN else check(validator, value, instance, schema)

    return checked


Validator = validators.extend(
    Draft202012Validator, {keyword: tolerant(keyword, check) for keyword, check in Draft202012Validator.VALIDATORS.items()}
)


def operation_of(document: Json, method: str, target: str) -> Json:
    """Finds the operation for a request. As in the agent, the most specific path wins."""
    path = urlsplit(target).path
    matching = [
        template for template in document["paths"] if re.fullmatch(re.sub(r"\\\{\w+\\\}", ".*", re.escape(template)), path)
    ]
    best = max(matching, key=lambda template: len(re.sub(r"\{\w+\}", "", template)), default=None)
    return document["paths"].get(best, {}).get(method.lower())


def contradiction(document: Json, operation: Json, expected: Json, checked: Counter[str]) -> str | None:
    """Why a recorded response does not match its operation."""
    response = operation["responses"].get(str(expected["status"]))
    if response is None:
        return f"status {expected['status']} is not described"
    if "$ref" in response:
        response = document["components"]["responses"][str(expected["status"])]
    body = json.loads(expected["raw"]) if expected.get("raw", "").startswith(("{", "[")) else expected.get("body", UNKNOWN)
    is_text = isinstance(body, dict) and set(body) in ({"text"}, {"base64"})
    if body is UNKNOWN or body == {"text": ""}:
        return None
    media = (expected.get("headers", {}).get("Content-Type") or ("text/plain" if is_text else "application/json")).split(";")[0]
    if media not in response.get("content", {}):
        return f"{media} is not described for status {expected['status']}"
    if is_text or media != "application/json":
        return None
    checked[operation["tags"][0]] += 1
    schema = response["content"][media]["schema"] | {"components": document["components"]}
    error = best_match(Validator(schema).iter_errors(sample(body)))
    return f"{error.json_path}: {error.message[:300]}" if error else None


def main() -> None:
    document = strict_document()
    checked: Counter[str] = Counter()
    failures = []
    for series in ("http", "acl"):
        for line in (ROOT / "tests/golden" / series / "cases.jsonl").read_text().splitlines():
            case = json.loads(line)
            request, expected = case["request"], case["expect"]
            operation = operation_of(document, request["method"], request["path"])
            # The agent redirects non-canonical paths before routing, so these responses belong to no operation.
            if operation is None or not isinstance(expected["status"], int) or expected["status"] in (301, 307):
                continue
            # The responses were recorded from a Consul edition without the partition and namespace endpoints.
            if operation["tags"] == ["tenancy"]:
                continue
            if why := contradiction(document, operation, expected, checked):
                failures.append(f"{series} {case['id']}: {operation['operationId']}: {why}")
    print(f"{checked.total()} JSON bodies: {dict(checked)}")
    failures += [f"only {checked[tag]} bodies of {tag}" for tag, count in AT_LEAST.items() if checked[tag] < count]
    sys.exit("\n".join(failures) or None)


if __name__ == "__main__":
    main()
