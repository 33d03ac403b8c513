"""Built-in sidecars of two releases, while their agent is upgraded under them: `older_proxies.py NEW OLD`.

Each kind of sidecar calls each kind, first under the old agent and then under the new one. OLD needs a built-in proxy.
"""

import argparse
import dataclasses
from pathlib import Path

from datacenter import ANY_TTL, Datacenter, Programs, ask, free_port, upstream

ADMIN_DENIED = [{"Action": "deny", "HTTP": {"PathPrefix": "/admin"}}, {"Action": "allow", "HTTP": {"PathPrefix": "/"}}]
type Ports = dict[tuple[str, str], int]
"""The upstream's port for each caller and destination."""


def start(dc: Datacenter, new: Path, old: Path) -> Ports:
    """Starts one service per kind of sidecar, each with all of these services as upstreams."""
    commands = {
        "old": [str(old), "connect", "proxy"],
        "http": [str(new), "connect", "proxy"],
        "xds": [str(new), "connect", "envoy", "-built-in", "-admin-bind", f"127.0.0.1:{free_port()}"],
    }
    ports = {(caller, to): free_port() for caller in commands for to in commands}
    for name, command in commands.items():
        proxy = {"Upstreams": [upstream(to, ports[name, to]) for to in commands]}
        sidecar = {"Port": free_port(), "Address": "127.0.0.1", "Checks": [ANY_TTL], "Proxy": proxy}
        dc.service(name, sidecar=False, Connect={"SidecarService": sidecar})
        # A check's status update survives an agent restart, whereas its initial status does not.
        dc.put(f"/v1/agent/check/pass/service:{name}-sidecar-proxy")
        dc.run(name, [*command, "-sidecar-for", name], {"CONSUL_HTTP_ADDR": f"127.0.0.1:{dc.http}"})
    return ports


def intend(dc: Datacenter, ports: Ports, **rule: object) -> None:
    """Applies the same intention `rule` to every pair of caller and destination."""
    names = sorted({name for name, _ in ports})
    for name in names:
        dc.entry("service-intentions", name, Sources=[{"Name": source, **rule} for source in names])


def wait_refused(dc: Datacenter, port: int) -> None:
    """Waits until requests fail, with an error status or a closed connection depending on the caller's sidecar."""
    dc.until(f"port {port} is refused", lambda: ask(port).status, lambda status: status != 200)


def check_connections(dc: Datacenter, ports: Ports, *actions: str) -> None:
    """Every sidecar applies each change of its intentions."""
    for action in actions:
        intend(dc, ports, Action=action)
        for (_, to), port in ports.items():
            if action == "allow":
                dc.reaches(port, to)
            else:
                wait_refused(dc, port)


def check_permissions(dc: Datacenter, ports: Ports, enforcing: set[str]) -> None:
    """The sidecars in `enforcing` apply HTTP permissions, and the others fail closed."""
    dc.entry("proxy-defaults", "global", Config={"protocol": "http"})
    intend(dc, ports, Permissions=ADMIN_DENIED)
    for (caller, to), port in ports.items():
        if to in enforcing:
            dc.ends(port, 403, "/admin")
            dc.reaches(port, to)
        else:
            wait_refused(dc, port)
            assert ask(port, "/admin").status != 200, f"{caller} reached /admin of {to}"


def main() -> None:
    """Tests before and after the agent's upgrade."""
    parser = argparse.ArgumentParser()
    parser.add_argument("new", type=Path)
    parser.add_argument("old", type=Path)
    new, old = (path.resolve() for path in vars(parser.parse_args()).values())
    with Datacenter(Programs(old, envoy=Path())) as dc:
        ports = start(dc, new, old)
        check_connections(dc, ports, "allow", "deny", "allow")
        check_permissions(dc, ports, enforcing=set())
        print("ok under the old agent", flush=True)

        dc.stop("server")
        dc.programs = dataclasses.replace(dc.programs, praetor=new)
        dc.agent("server", "-one")
        check_permissions(dc, ports, enforcing={"http", "xds"})
        # The old sidecar checks only new connections, so a denial would not affect its callers' pooled connections.
        check_connections(dc, ports, "deny", "allow")
        assert all(program.poll() is None for program in dc.running.values()), dc.logs()
        print("ok under the new agent")


if __name__ == "__main__":
    main()
