"""The OpenAPI document, and the agent that the checks run against."""

import json
from pathlib import Path
from typing import Any

import requests
from deployment import TIMEOUT, Deployment, wait_for

type Json = Any
ROOT = Path(__file__).resolve().parents[2]
DOCUMENT = ROOT / "docs/reference/openapi.json"


def closed(value: Json) -> Json:
    """Forbids the fields that a schema does not list. The published schemas allow them, so that clients survive new releases."""
    if isinstance(value, list):
        return [closed(item) for item in value]
    if not isinstance(value, dict):
        return value
    copy = {key: closed(item) for key, item in value.items()}
    return copy | {"additionalProperties": False} if value.get("type") == "object" and "properties" in value else copy


def strict_document() -> Json:
    """The OpenAPI document, with schemas changed to reject unlisted fields."""
    document = closed(json.loads(DOCUMENT.read_text()))
    # These objects are returned as the client wrote them, including unknown fields.
    for name in ("NamespaceACLs", "NamespaceDefault"):
        del document["components"]["schemas"][name]["additionalProperties"]
    return document


def start_agent(deployment: Deployment, name: str, address: str, settings: Json) -> str:
    """Starts a development agent, and returns its URL once it is the leader."""
    own = {"node_name": name, "bind_addr": address, "client_addr": address, "log_level": "warn", "ports": {"http": 18500}}
    no_scripts = {"enable_script_checks": False, "enable_local_script_checks": False}
    (deployment.dir / f"{name}.json").write_text(json.dumps(own | settings | no_scripts))
    deployment.start(name, f"praetor agent -dev -config-file {name}.json")
    url = f"http://{address}:18500"

    def is_ready() -> bool:
        try:
            response = requests.get(f"{url}/v1/connect/ca/roots", timeout=TIMEOUT)
        except requests.ConnectionError:
            return False
        return response.ok and bool(response.json()["Roots"])

    wait_for(f"{name} has a leader and a CA", is_ready)
    return url
