"""Runs h2spec and gRPC's interop tests through both proxies: `protocol_suites.py PRAETOR ENVOY PROGRAMS`.

PROGRAMS is the directory into which `go build -C tests/mesh/conformance -o PROGRAMS/ tool` has built them.
"""

import argparse
import re
import subprocess
import sys
from pathlib import Path

from datacenter import Datacenter, Programs, ask, free_port, upstream
from gateways import listener

# The gRPC interop cases to run. The others need credentials or a load balancer, and some call cloud services.
INTEROP_CASES = [
    *("empty_unary", "large_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream"),
    *("timeout_on_sleeping_server", "cancel_after_begin", "cancel_after_first_response", "status_code_and_message"),
    *("special_status_message", "custom_metadata", "unimplemented_method", "unimplemented_service", "rpc_soak", "channel_soak"),
]
SOAK = ["-soak_iterations=100", "-soak_per_iteration_max_acceptable_latency_ms=10000", "-soak_overall_timeout_seconds=120"]


def h2spec(tools: Path, port: int) -> tuple[int, list[str]]:
    """Runs h2spec against `port`. Returns the number of passed cases and the names of the failed ones."""
    command = [str(tools / "h2spec"), "--host", "127.0.0.1", "--port", str(port), "--timeout", "2"]
    done = subprocess.run(command, env={}, capture_output=True, text=True, errors="replace", check=False, timeout=900)
    summary = re.search(r"^145 tests, (\d+) passed", done.stdout, re.MULTILINE)
    assert summary, done.stdout[-2000:] + done.stderr
    return int(summary[1]), re.findall(r"\u00d7 (.*)", done.stdout.partition("Failures:")[2])


def interop(tools: Path, port: int, name: str) -> str:
    """Runs an interop case, and returns its error if it fails."""
    command = [str(tools / "client"), "-server_host=127.0.0.1", f"-server_port={port}", f"-test_case={name}", *SOAK]
    done = subprocess.run(command, env={}, capture_output=True, text=True, check=False, timeout=180)
    return f"{name}: {done.stderr[-500:]}" if done.returncode else ""


def measure(programs: Programs, tools: Path) -> tuple[dict[str, int], list[str]]:
    """The h2spec score of each listener, and the failures of the interop cases."""
    with Datacenter(programs) as dc:
        server, rpc, page, gateway = (free_port() for _ in range(4))
        dc.run("interop-server", [str(tools / "server"), f"-port={server}"])
        dc.entry("service-defaults", "rpc", Protocol="grpc")
        dc.entry("service-defaults", "page", Protocol="http")
        dc.entry("ingress-gateway", "in", Listeners=[listener(gateway, "http", {"Name": "page", "Hosts": ["127.0.0.1", f"127.0.0.1:{gateway}"]})])
        dc.service("rpc", port=server)
        dc.service("page")
        dc.service("web", upstream("rpc", rpc), upstream("page", page))
        dc.gateway("ingress", "in")
        dc.reaches(page, "page")
        dc.reaches(gateway, "page", host=f"127.0.0.1:{gateway}")
        dc.until("the interop server answers", lambda: interop(tools, rpc, "empty_unary"), lambda failure: not failure)

        failures = [failure for name in INTEROP_CASES if (failure := interop(tools, rpc, name))]
        print(f"{programs.proxies}: {len(INTEROP_CASES) - len(failures)} of {len(INTEROP_CASES)} interop cases", *failures, sep="\n  ")
        scores = {}
        for name, port in (("sidecar", page), ("gateway", gateway)):
            scores[name], failed = h2spec(tools, port)
            print(f"{programs.proxies}: {scores[name]} of 145 h2spec cases at the {name}", *failed, sep="\n  ", flush=True)
        assert all(ask(admin, "/ready").status == 200 for admin in dc.admins.values()), dc.logs()
        return scores, failures


def main() -> int:
    parser = argparse.ArgumentParser()
    for name in ("praetor", "envoy", "programs"):
        parser.add_argument(name, type=lambda path: Path(path).resolve())
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.isolated:
        # The interop server listens on every address, so it gets a network that has only loopback.
        unshare = ["unshare", "--map-root-user", "--net", "sh", "-c", 'PATH=$PATH:/usr/sbin:/sbin ip link set lo up && exec "$@"', "sh"]
        return subprocess.run([*unshare, sys.executable, "-B", *sys.argv, "--isolated"], check=False).returncode
    envoy, envoy_failures = measure(Programs(args.praetor, args.envoy, "envoy"), args.programs)
    built_in, failures = measure(Programs(args.praetor, args.envoy, "built-in"), args.programs)
    return 1 if failures or envoy_failures or any(built_in[name] < score for name, score in envoy.items()) else 0


if __name__ == "__main__":
    sys.exit(main())
