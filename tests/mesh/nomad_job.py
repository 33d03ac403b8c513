"""A real Nomad runs `nomad setup consul` and a job with a sidecar: `nomad_job.py PRAETOR ENVOY NOMAD`, as root.

The job's service and task log in with their workload identities. Bridge networking needs iptables and the CNI plugins.
With PRAETOR in place of ENVOY, the job's sidecar is the built-in proxy, started by the image's entry point.
"""

import json
import sys
import uuid
from pathlib import Path

from datacenter import ask
from deployment import Deployment, answers, isolated, wait_for

FILES = Path(__file__).resolve().parent / "nomad"
ADDRESS = "192.0.2.1"
ADMIN = {"CONSUL_HTTP_TOKEN": str(uuid.uuid4())}
NOMAD_RULES = 'agent_prefix "" { policy = "read" } node_prefix "" { policy = "write" } service_prefix "" { policy = "write" }'
UPSTREAM = 9191
ENTRY_POINT = Path(__file__).resolve().parents[2] / "packaging/image/docker-entrypoint.sh"


def start(d: Deployment) -> None:
    """Starts Praetor with default deny, and Nomad with a token that cannot create other tokens."""
    # Mount a tmpfs over the directories that Nomad and the CNI plugins write to, so that the host's stay untouched.
    for directory in ["/run", "/var/lib", "/sys/fs/cgroup"]:
        d.run(f"mount -t tmpfs tmpfs {directory}")
    # Plain files stand in for cgroups v1, without which Nomad does not start.
    cpuset = Path("/sys/fs/cgroup/cpuset")
    cpuset.mkdir()
    for name in ["cpuset.mems", "cpuset.cpus"]:
        (cpuset / name).write_text("0")
    for command in ["link add lan type bridge", f"address add {ADDRESS}/24 dev lan", "link set lan up"]:
        d.run(f"ip {command}")
    # Provide the binary under the name `consul`, because Nomad runs `consul connect envoy -bootstrap`.
    (d.dir / "bin/consul").symlink_to("praetor")
    tokens = f'tokens {{ initial_management = "{ADMIN["CONSUL_HTTP_TOKEN"]}" }}'
    d.start("praetor", f"""praetor agent -dev -hcl 'acl {{ enabled = true default_policy = "deny" {tokens} }}'""")
    wait_for("Praetor reports a leader", lambda: "8300" in ask(8500, "/v1/status/leader").text)
    d.run(f"praetor acl policy create -name nomad -rules '{NOMAD_RULES}'", ADMIN)
    token = d.json("praetor acl token create -policy-name nomad -format json", ADMIN)["SecretID"]
    d.start("nomad", f"nomad agent -config '{FILES}/agent.hcl' -data-dir {d.dir}/n", {"CONSUL_HTTP_TOKEN": token})
    wait_for("the Nomad client is ready", lambda: '"Status":"ready"' in ask(4646, "/v1/nodes").text)


def logins(d: Deployment) -> list[str]:
    """The service identities and roles of all tokens created by workload logins."""
    tokens = [token for token in d.json("praetor acl token list -format json", ADMIN) if token.get("AuthMethod")]
    grants = [grant for token in tokens for kind in ["ServiceIdentities", "Roles"] for grant in token.get(kind) or []]
    return sorted(grant.get("ServiceName") or grant["Name"] for grant in grants)


def run_job(d: Deployment) -> None:
    """Runs the job, calls it through the mesh, and stops it."""
    d.run("nomad setup consul -y -jwks-url http://127.0.0.1:4646/.well-known/jwks.json", ADMIN)
    d.run("praetor kv put name api", ADMIN)
    is_built_in = (d.dir / "bin/envoy").samefile(d.dir / "bin/praetor")
    proxy = ENTRY_POINT if is_built_in else "envoy"
    d.run(f"nomad job run -detach -var 'python={sys.executable}' -var 'proxy={proxy}' '{FILES}/job.hcl'")
    upstream = {"destination_name": "api", "local_bind_port": UPSTREAM}
    web = {"name": "web", "connect": {"sidecar_service": {"proxy": {"upstreams": [upstream]}}}}
    (d.dir / "web.json").write_text(json.dumps({"service": web | {"port": 8081}}))
    d.run("praetor services register web.json", ADMIN)
    d.run("praetor intention create web api", ADMIN)
    d.start("web", "praetor connect envoy -sidecar-for web -- --concurrency 1 -l warning", ADMIN)
    wait_for("web reaches the job", lambda: answers(UPSTREAM, "api"))
    proxies = json.loads(ask(8500, "/v1/agent/connect/proxies", headers={"X-Consul-Token": ADMIN["CONSUL_HTTP_TOKEN"]}).text)
    assert [one["BuiltIn"] for one in proxies] == [is_built_in] * 2, proxies
    assert logins(d) == ["api", "nomad-default-tasks"], logins(d)
    d.run("praetor intention delete web api", ADMIN)
    wait_for("the job's sidecar denies web", lambda: ask(UPSTREAM).status == 0)
    d.run("nomad job stop -detach shop")
    wait_for("the job is deregistered", lambda: "api" not in d.run("praetor catalog services", ADMIN))


if __name__ == "__main__":
    with isolated("praetor", "envoy", "nomad") as deployment:
        start(deployment)
        run_job(deployment)
