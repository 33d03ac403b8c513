"""The Gateway API's conformance suite, with the features that the GatewayClass claims, on a release with TLS and ACLs."""

import ipaddress
import json
import re
import subprocess
from collections.abc import Sequence
from pathlib import Path

from gateway_suite import API, MODULE, OUT, PLURALS, install_crds, source
from harness import EXAMPLES, LAB, ROOT, Cluster, Json, Release, expect, step, until

CLASS = "consul"
PROFILES = ("GATEWAY-HTTP", "GATEWAY-GRPC", "GATEWAY-TLS")
REPORT = MODULE / "report.yaml"
LOG = OUT / "suite.log"

# The host reaches cluster IPs, so no load balancer is needed. A dozen gateways must fit on two cores, also as debug builds.
GATEWAYS = {"serviceType": "ClusterIP", "resources": {"requests": {"cpu": "10m"}, "limits": {"memory": "300Mi"}}}

# The suite's timeouts of up to three minutes, which are shortened when individual tests are selected.
WAITS = (
    "gatewayMustHaveAddress",
    "gatewayMustHaveCondition",
    "gatewayStatusMustHaveListeners",
    "gatewayListenersMustHaveConditions",
    "listenerSetMustHaveCondition",
    "listenerSetListenersMustHaveConditions",
    "httpRouteMustNotHaveParents",
    "httpRouteMustHaveCondition",
    "tlsRouteMustHaveCondition",
    "routeMustHaveParents",
    "latestObservedGenerationSet",
    "maxTimeToConsistency",
)


def load_backends(cluster: Cluster) -> None:
    """Imports a backend image under each image name that the conformance suite's manifests use."""
    suite = source(f"{API}/conformance")
    manifests = [suite / "base/manifests.yaml", *suite.glob("tests/*.yaml")]
    # The UDP tests, whose backend is CoreDNS, do not run. A stand-in image is still needed, as all tests wait for that pod.
    idle = cluster.scratch / "idle"
    idle.write_text("#!/bin/sh\nexec sleep 2147483647\n")
    idle.chmod(0o755)
    for image in {name for file in manifests for name in re.findall(r"image: (\S+)", file.read_text())}:
        cluster.run(LAB, "image", image, OUT / "echo-basic" if "/echo-basic:" in image else idle)


def install(release: Release) -> None:
    """Installs everything that the suite needs. The pods of an earlier run are replaced, so that they have the new image."""
    cluster = release.cluster
    with step("load the backends and the CRDs"):
        load_backends(cluster)
        install_crds(cluster, *PLURALS)
    with step("helm install"):
        cluster.kubectl("delete", "pods", "-n", release.namespace, "--all")
        release.install(EXAMPLES / "mesh/values.yaml", {"connectInject": {"apiGateway": {"managedGatewayClass": GATEWAYS}}})
        cluster.kubectl("delete", "pods", "-A", "-l", "component=api-gateway", "--wait=false")

    def is_accepted() -> bool:
        found = cluster.get("default", "gatewayclass", CLASS)
        return bool(found) and any(one["reason"] == "Accepted" for one in found["status"]["conditions"])

    until("the GatewayClass is accepted", is_accepted)
    cluster.kubectl("annotate", "--overwrite", "gatewayclass", CLASS, "api-gateway.consul.hashicorp.com/detect-misdirected-requests=true")
    until("the GatewayClass claims the detection", lambda: "DetectMisdirected" in str(cluster.get("default", "gatewayclass", CLASS)["status"]))


def static_addresses(cluster: Cluster) -> Json:
    """A free cluster IP, and an address outside the Service CIDR. Kubernetes allocates the start of that CIDR last."""
    first = ipaddress.ip_address(cluster.get("default", "service", "kubernetes")["spec"]["clusterIP"])
    return {
        "usableNetworkAddresses": [{"type": "IPAddress", "value": str(first + 12)}],
        "unusableNetworkAddresses": [{"type": "IPAddress", "value": "192.0.2.1"}],
    }


def options(tests: Sequence[str], report: Path) -> Json:
    """The conformance suite's options that are common to all profiles."""
    common = {
        "cleanupBaseResources": False,
        # Most tests wait for every gateway in their namespace, even other tests' gateways. Requests still run in parallel.
        "disableParallelTests": True,
    }
    timeouts = {"defaultPollInterval": "400ms"}
    if tests:
        return common | {"timeoutConfig": timeouts | dict.fromkeys(WAITS, "20s") | {"namespacesMustBeReady": "120s"}}
    version = re.findall(r'(?m)^version = "(.*)"', (ROOT / "Cargo.toml").read_text())[0]
    # The conformance suite rejects empty implementation fields, hence the "none" values.
    project = {"organization": "Praetor", "project": "Praetor", "version": version, "url": "none", "contact": ["none"]}
    return common | {"timeoutConfig": timeouts, "implementation": project, "reportOutputPath": str(report)}


def run(release: Release, tests: Sequence[str], flags: Sequence[str]) -> None:
    """Runs the named tests. Without names, runs all and writes the report. The suite reads the features from the GatewayClass."""
    settings = options(tests, REPORT) | static_addresses(release.cluster)
    run_suite(release, settings | {"gatewayClassName": CLASS, "conformanceProfiles": PROFILES}, tests, flags)


def run_suite(release: Release, settings: Json, tests: Sequence[str], flags: Sequence[str]) -> None:
    """Runs the suite with these options, and prints the result of each test."""
    cluster = release.cluster
    file = cluster.scratch / "conformance.json"
    file.write_text(json.dumps(settings))
    # With `-test.v=test2json`, Go prints each test's result as soon as it ends.
    command = [f"{OUT}/suite", "-test.v=test2json", "-test.parallel=8", f"-conformance-options-file={file}", *flags]
    if tests:
        command.append(f"-test.run=TestConformance/^({'|'.join(tests)})$")
    print(f"the suite logs to {LOG}", flush=True)
    results: dict[str, str] = {}
    with (
        LOG.open("w", buffering=1) as log,
        subprocess.Popen(command, env=cluster.env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, errors="replace") as suite,
    ):
        assert suite.stdout
        try:
            for line in suite.stdout:
                log.write(line.replace("\x16", ""))
                if found := re.search(r"--- (PASS|FAIL|SKIP): TestConformance/(\w+) (\(.*\))", line):
                    results[found[2]] = found[1]
                    print(*found.groups(), flush=True)
        except BaseException:
            suite.kill()
            raise
    failed = sorted({name for name, result in results.items() if result == "FAIL"} | {name for name in tests if results.get(name) != "PASS"})
    expect(not failed, f"did not pass: {','.join(failed)}")
    expect(suite.returncode == 0, f"the suite exited with {suite.returncode}:\n{LOG.read_text()[-4000:]}")
