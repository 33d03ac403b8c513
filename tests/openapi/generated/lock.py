"""Uses the generated Python client. See ../generated_clients.py."""

import json
import sys
import time

import openapi_client as api


def report(what: str, value: object) -> None:
    print(what, value if isinstance(value, str) else json.dumps(value), flush=True)


def main(url: str, key: str) -> None:
    client = api.ApiClient(api.Configuration(host=url))
    kv = api.KvApi(client)
    sessions = api.SessionApi(client)
    config = api.ConfigApi(client)

    holder = sessions.session_create().id
    rival = sessions.session_create().id
    report("delay", sessions.session_info(holder)[0].lock_delay)
    for session in (holder, rival):
        report("acquired", kv.kv_put(key, acquire=session, flags=1 << 52, body=b"blue"))
    entry = kv.kv_get(key)[0].actual_instance
    report("flags", entry.flags)
    report("listed", kv.kv_get(key, keys=True)[0].actual_instance)

    defaults = config.config_get("service-defaults", "web")
    config.config_delete("service-defaults", "web")
    config.config_put(defaults)

    started = time.monotonic()
    kv.kv_get(key, index=entry.modify_index, wait="500ms")
    report("blocked", time.monotonic() - started >= 0.5)
    report("value", kv.kv_get(key, index=entry.modify_index)[0].actual_instance.value)
    report("released", kv.kv_put(key, release=holder, body=b""))


if __name__ == "__main__":
    main(*sys.argv[1:])
