"""Validates the OpenAPI document that an agent serves, generates a client from it, and uses that client."""

import base64
import importlib
import io
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import requests
from deployment import TIMEOUT, Deployment, isolated, wait_for
from description import DOCUMENT, Json, start_agent
from openapi_spec_validator import OpenAPIV31SpecValidator

TOKEN = "5e0c7d1a-6f3b-4c59-9a44-0b8f2d7e1c36"


def generate(deployment: Deployment, url: str) -> None:
    """Fetches the OpenAPI document without a token, and generates the importable package `praetor_client` from it."""
    served = requests.get(f"{url}/v1/openapi.json", timeout=TIMEOUT)
    assert (served.status_code, served.headers["Content-Type"]) == (200, "application/json"), served.text
    assert served.content == DOCUMENT.read_bytes(), "the agent serves another document than docs/reference/openapi.json"
    OpenAPIV31SpecValidator(served.json()).validate()
    (deployment.dir / "openapi.json").write_bytes(served.content)
    # Disable the generator's default post hooks, which only format the code.
    settings = "post_hooks: []\ncontent_type_overrides: {application/x-gzip: application/octet-stream}\n"
    (deployment.dir / "generator.yaml").write_text(settings)
    generator = Path(sys.executable).with_name("openapi-python-client")
    # A warning means that the generator left out an operation or a schema.
    options = "--meta none --output-path praetor_client --config generator.yaml --fail-on-warning"
    deployment.run(f"{generator} generate --path openapi.json {options}")
    sys.path.insert(0, str(deployment.dir))


def module(name: str) -> Json:
    """A module of the generated package."""
    return importlib.import_module(f"praetor_client.{name}")


def discover(client: Json) -> None:
    """Registers a service and reads its health."""
    models, health = module("models"), module("api.health.health_service")
    check = models.ServiceCheck(ttl="10m", status=models.ServiceCheckStatus.PASSING)
    definition = models.ServiceDefinition(name="web", port=8080, tags=["v1"], check=check)
    assert module("api.services.services_register").sync_detailed(client=client, body=definition).status_code == 200
    wait_for("web is healthy", lambda: health.sync("web", client=client, passing=True))
    [instance] = health.sync("web", client=client, passing=True, tag=["v1"])
    assert instance.service.port == 8080, instance
    assert [check.status for check in instance.checks if check.service_id == "web"] == ["passing"], instance


def wait_on_key(connect: Json) -> None:
    """Writes a key, and waits on it until another thread changes it."""
    get, put = module("api.kv.kv_get"), module("api.kv.kv_put")

    def write(value: bytes) -> None:
        assert put.sync("app/mode", client=connect(), body=module("types").File(io.BytesIO(value))) is True

    write(b"blue")
    first = get.sync_detailed("app/mode", client=connect())
    assert base64.b64decode(first.parsed[0].value) == b"blue", first
    index = int(first.headers["X-Consul-Index"])
    # Verify that the query really blocks: without a change, it must take its whole `wait` time.
    responses: list[Json] = []
    idle = connect(httpx_args={"event_hooks": {"response": [responses.append]}})
    assert get.sync("app/mode", client=idle, index=index, wait="200ms")[0].modify_index == index
    assert responses[0].elapsed.total_seconds() >= 0.2, "the client's index did not make the read block"

    sent = threading.Event()

    def trace(event: str, _details: Json) -> None:
        if event == "http11.receive_response_headers.started":
            sent.set()

    def change() -> None:
        assert sent.wait(TIMEOUT)
        write(b"green")

    waiting = connect(httpx_args={"event_hooks": {"request": [lambda request: request.extensions.update(trace=trace)]}})
    with ThreadPoolExecutor() as threads:
        changed = threads.submit(change)
        second = get.sync_detailed("app/mode", client=waiting, index=index, wait="10m")
        changed.result()
    assert base64.b64decode(second.parsed[0].value) == b"green", second
    assert int(second.headers["X-Consul-Index"]) > index, second


def main() -> None:
    with isolated("praetor") as deployment:
        acl = {"enabled": True, "default_policy": "deny", "tokens": {"initial_management": TOKEN, "agent": TOKEN}}
        url = start_agent(deployment, "one", "127.0.0.1", {"acl": acl})
        generate(deployment, url)

        def connect(**options: Json) -> Json:
            return module("client").AuthenticatedClient(url, token=TOKEN, timeout=TIMEOUT, raise_on_unexpected_status=True, **options)

        discover(connect())
        wait_on_key(connect)


if __name__ == "__main__":
    main()
