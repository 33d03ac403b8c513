"""Sends requests to an agent, and validates each response against the OpenAPI document."""

from collections import Counter
from typing import TYPE_CHECKING

import requests
import schemathesis
from deployment import TIMEOUT
from description import Json, strict_document
from schemathesis.specs.openapi import checks

if TYPE_CHECKING:
    from schemathesis import Case, Response

INTERNAL_ERRORS = ("unexpected answer", "malformed message", "panicked")
"""Error texts of a 500 that always indicate a bug. Other 500s are how Consul's API reports invalid requests."""
ON_EVERY_RESPONSE = {"x-consul-default-acl-policy"}


class Api:
    """Calls an agent's API operations by their OpenAPI `operationId`."""

    def __init__(self, url: str) -> None:
        self.url = url
        self.token = ""
        self.session = requests.Session()
        schema = schemathesis.openapi.from_dict(strict_document())
        operations = [result.ok() for result in schema.get_all_operations()]
        self.operations = {operation.definition.raw["operationId"]: operation for operation in operations}
        self.statuses: dict[str, Counter[int]] = {name: Counter() for name in self.operations}
        self.paths: dict[str, dict[str, str]] = {}
        """Path parameters with which each operation has succeeded."""

    def send(self, case: Case, token: str | None = None) -> Response:
        """Sends a request, and fails if the response does not conform to the OpenAPI document."""
        name = case.operation.definition.raw["operationId"]
        headers = {"X-Consul-Token": token or self.token}
        response = case.call(self.url, self.session, headers, timeout=TIMEOUT, allow_redirects=False)
        status = response.status_code
        self.statuses[name][status] += 1
        chosen = [checks.status_code_conformance, checks.response_headers_conformance]
        # A 400 may have no body. OpenAPI cannot mark a response body as optional, so only the description text says so.
        if status != 400 or response.content:
            chosen += [checks.content_type_conformance, checks.response_schema_conformance]
        case.validate_response(response, checks=chosen)
        if status == 500:
            assert not any(text in response.text for text in INTERNAL_ERRORS), response.text
        if status < 300:
            described = case.operation.definition.raw["responses"][str(status)]
            assert "content" in described or not response.content, f"{name} has a body: {response.text}"
            listed = {header.lower() for header in described.get("headers", {})}
            own = {header for header in response.headers if header.startswith(("x-consul-", "x-praetor-", "x-cache"))}
            assert own <= listed | ON_EVERY_RESPONSE, f"{name} does not describe the headers {own - listed}"
            if "x-consul-index" in listed and "pem" not in (case.query or {}):
                assert "x-consul-index" in own, f"{name} lacks X-Consul-Index"
        return response

    def __call__(self, operation: str, body: Json = None, *, query: Json = None, token: str | None = None, **path: str) -> Json:
        """Sends a request that must succeed, and returns its body."""
        arguments: Json = {"path_parameters": path, "query": query}
        if body is not None:
            arguments |= {"body": body, "media_type": "application/octet-stream" if isinstance(body, bytes) else "application/json"}
        response = self.send(self.operations[operation].Case(**arguments), token)
        assert response.status_code < 300, f"{operation}: {response.status_code} {response.text}"
        self.paths[operation] = path
        is_json = response.content and response.headers.get("content-type") == ["application/json"]
        return response.json() if is_json else response.content
