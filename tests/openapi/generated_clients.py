"""Runs the programs of `generated/`, which use the clients of OpenAPI Generator.

Each gets an agent's URL and a key. It locks the key, deletes and restores a config entry, waits for a new value, and prints what it saw.
"""

import itertools

import requests
from deployment import TIMEOUT, Deployment, isolated, wait_for
from description import start_agent

LANGUAGES = ("go", "java", "python", "typescript")
EXPECTED = """delay 15000000000
acquired true
acquired false
flags 4503599627370496
listed {key}
blocked true
value Z3JlZW4=
released true
"""


def entry_hash(url: str) -> int:
    return int(requests.get(f"{url}/v1/config/service-defaults/web", timeout=TIMEOUT).json()["Hash"])


def write_entry(url: str) -> None:
    """Writes a config entry whose durations overflow 32 bits and whose hash overflows a signed 64-bit integer."""
    upstreams = {"Defaults": {"PassiveHealthCheck": {"Interval": "30s", "BaseEjectionTime": "1m"}}}
    for limit in itertools.count(1):
        entry = {"Kind": "service-defaults", "Name": "web", "MaxInboundConnections": limit, "UpstreamConfig": upstreams}
        requests.put(f"{url}/v1/config", json=entry, timeout=TIMEOUT).raise_for_status()
        if entry_hash(url) >= 1 << 63:
            return


def check(deployment: Deployment, url: str, language: str) -> None:
    write_entry(url)
    written = entry_hash(url)
    key = f"locks/{language}"
    deployment.start(language, f"{language} {url} {key}")
    program = deployment.processes[language]
    log = deployment.dir / f"{language}.log"
    wait_for(f"{language} waits or ends", lambda: "blocked" in log.read_text() or program.poll() is not None)
    requests.put(f"{url}/v1/kv/{key}", data=b"green", timeout=TIMEOUT).raise_for_status()
    assert (program.wait(TIMEOUT), log.read_text()) == (0, EXPECTED.format(key=key)), language
    assert entry_hash(url) == written, f"{language} has changed the config entry"


def main() -> None:
    with isolated("praetor", *LANGUAGES) as deployment:
        url = start_agent(deployment, "one", "127.0.0.1", {})
        for language in LANGUAGES:
            check(deployment, url, language)


if __name__ == "__main__":
    main()
