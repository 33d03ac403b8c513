"""The snapshot agent with ACLs, TLS, a real S3 server and mocks of the other clouds: `backups.py PRAETOR WEED`, as root."""

import json
import os
import re
import uuid

from datacenter import ask
from deployment import Deployment, isolated, wait_for
from object_storage import ADDRESS, ROLE_KEYS, Storage

MANAGEMENT, TOKEN = (str(uuid.uuid4()) for _ in range(2))
ADMIN = {"CONSUL_HTTP_TOKEN": MANAGEMENT}
CLOUDS = {"GCE_METADATA_HOST": ADDRESS, "GCE_METADATA_IP": ADDRESS, "AWS_EC2_METADATA_DISABLED": "true"}
AZURE_KEY = "YXp1cmUtc2VjcmV0"
FILER = 8888
SERVER = f"""server = true bootstrap = true node_name = "server-1" bind_addr = "127.0.0.1" ports {{ https = 8501 }}
acl {{ enabled = true default_policy = "deny" tokens {{ initial_management = "{MANAGEMENT}" }} }}
tls {{ https {{ verify_incoming = true ca_file = "consul-agent-ca.pem"
  cert_file = "dc1-server-consul-0.pem" key_file = "dc1-server-consul-0-key.pem" }} }}"""
# The policy of docs/how-to/backup.md.
POLICY = """acl = "write"
key "consul-snapshot/lock" { policy = "write" }
session "server-1" { policy = "write" }
service "consul-snapshot" { policy = "write" }"""
CONNECTION = f"""snapshot_agent {{ http_addr = "https://127.0.0.1:8501" token = "{TOKEN}" ca_file = "consul-agent-ca.pem"
  cert_file = "dc1-cli-consul-0.pem" key_file = "dc1-cli-consul-0-key.pem" }}"""
S3 = {"s3_bucket": "backups", "s3_region": "us-east-1", "s3_endpoint": "http://127.0.0.1:8333"}
ROLE = {"role_arn": "arn:aws:iam::1:role/backup", "sts_endpoint": f"http://{ADDRESS}"}
AZURE = {"account_name": "account", "account_key": AZURE_KEY, "container_name": "azure"}
DESTINATIONS = {
    "local_storage": [{"path": "local"}],
    "aws_storage": [S3 | ROLE | {"access_key_id": "user-id", "secret_access_key": "user-secret"}],
    "azure_blob_storage": [AZURE | {"endpoint": f"http://{ADDRESS}"}],
    "google_storage": [{"bucket": "google", "endpoint": f"http://{ADDRESS}"}],
}
AGENT = "praetor snapshot agent -config-file connection.hcl"
ALL = f"{AGENT} -config-file destinations.json -retain 2"


def start_server(d: Deployment, name: str) -> None:
    """Starts a single-server cluster with an empty data directory."""
    d.start(name, f"praetor agent -config-file server.hcl -data-dir {name}")
    wait_for(f"{name} leads", lambda: d.run("praetor acl token read -self", ADMIN))


def prepare(d: Deployment) -> None:
    """Starts the S3 server and the cluster, and creates the snapshot agent's token."""
    keys = [{"accessKey": ROLE_KEYS[0], "secretKey": ROLE_KEYS[1]}]
    files = {
        "s3.json": json.dumps({"identities": [{"name": "role", "credentials": keys, "actions": ["Admin"]}]}),
        "destinations.json": json.dumps({"snapshot_agent": {"backup_destinations": DESTINATIONS}}),
        "server.hcl": SERVER,
        "connection.hcl": CONNECTION,
        "policy.hcl": POLICY,
    }
    for name, text in files.items():
        (d.dir / name).write_text(text)
    # SeaweedFS needs a private /tmp, where it creates sockets at fixed paths. Its second write waits for a 15 s warm-up.
    private = "exec 3<bin/weed && mount -t tmpfs tmpfs /tmp && exec /proc/self/fd/3"
    server = "server -dir=/tmp -ip=127.0.0.1 -master.peers=none -master.telemetry=false -master.volumeSizeLimitMB=64"
    growth = {"WEED_MASTER_VOLUME_GROWTH_COPY_1": "1"}
    d.start("weed", f"unshare --mount sh -c '{private} {server} -s3 -s3.config=s3.json'", growth)
    for command in ("ca create", "cert create -server", "cert create -cli"):
        d.run(f"praetor tls {command}")
    start_server(d, "first")
    d.run("praetor acl policy create -name backup -rules @policy.hcl", ADMIN)
    d.run(f"praetor acl token create -policy-name backup -secret {TOKEN}", ADMIN)
    signed = f"curl -sSf --aws-sigv4 aws:amz:us-east-1:s3 -u {':'.join(ROLE_KEYS)} -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
    wait_for("the bucket exists", lambda: d.run(f"{signed} -X PUT {S3['s3_endpoint']}/backups") is not None)


def in_s3() -> list[str]:
    """Lists the backups through the S3 server's own API."""
    listing = ask(FILER, "/buckets/backups/consul-snapshot/", headers={"Accept": "application/json"})
    return sorted(entry["FullPath"] for entry in json.loads(listing.text)["Entries"])


def metric(d: Deployment, port: int, name: str) -> list[float]:
    """The values of a backup metric, one per backup destination."""
    text = d.run(f"curl -sSf 127.0.0.1:{port}/metrics")
    return [float(value) for value in re.findall(rf"^praetor_backup_{name}\S* (\S+)$", text, re.MULTILINE)]


def checks() -> list[tuple[str, str]]:
    """The agent's health checks, as sorted (last word of the name, status) pairs."""
    found = json.loads(ask(8500, "/v1/agent/checks", headers={"X-Consul-Token": MANAGEMENT}).text).values()
    return sorted((check["Name"].split()[-1], check["Status"]) for check in found)


def retention(d: Deployment, storage: Storage) -> None:
    """One-shot backups reach every kind of destination, and old ones are deleted."""
    log = "".join(d.run(f"{ALL} -interval 0 -log-level trace", CLOUDS) for _ in range(3))
    assert not [s for s in (TOKEN, AZURE_KEY, ROLE_KEYS[1], "user-secret", "gce-token") if s in log], log
    newest = [f"consul-{id_}-praetor.snap" for id_ in sorted(set(re.findall(r"\bid=(\d{19})", log)))[-2:]]
    assert [path.rsplit("/")[-1] for path in in_s3()] == newest, log
    assert sorted(os.listdir(d.dir / "local")) == storage.names("azure") == storage.names("google") == newest


def federation(d: Deployment, storage: Storage) -> None:
    """Workload identity federation needs no metadata server, and an odd key under the prefix does not stop retention."""
    account = {
        "type": "external_account",
        "audience": "//iam.googleapis.com/projects/1/locations/global/workloadIdentityPools/pool/providers/provider",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": f"http://{ADDRESS}/google-sts",
        "credential_source": {"file": "jwt"},
    }
    (d.dir / "jwt").write_text("external-jwt")
    (d.dir / "account.json").write_text(json.dumps(account), encoding="utf-8-sig")
    old = f"dc1/consul-{1:019}-praetor.snap"
    storage.objects |= {"federated/dc1//old.snap": b"odd", f"federated/{old}": b"old"}
    env = {"GOOGLE_APPLICATION_CREDENTIALS": "account.json", "GCE_METADATA_HOST": "127.0.0.1:1", "GCE_METADATA_IP": "127.0.0.1:1"}
    d.run(f"{AGENT} -gcs-endpoint http://{ADDRESS} -gcs-bucket federated -gcs-prefix dc1 -interval 0 -retain 1", env)
    odd, new = storage.names("federated")
    assert odd == "dc1//old.snap" and new != old


def election(d: Deployment) -> None:
    """Checks that a new snapshot agent leader continues the backup schedule, and that a standby knows the backups' age."""
    before = in_s3()
    d.start("a", f"{ALL} -metrics-addr 127.0.0.1:9101", CLOUDS)
    wait_for("a leads", lambda: checks() == [("Alive", "passing"), ("Snapshots", "passing")])
    d.start("b", f"{ALL} -metrics-addr 127.0.0.1:9102", CLOUDS)
    wait_for("b knows the age", lambda: max(metric(d, 9102, "age_seconds")) < 3600)
    assert metric(d, 9102, "leader") == [0]
    for name in "ab":
        wait_for(f"{name} is scheduled", lambda: (d.dir / f"{name}.log").read_text().count("is due in") == 4)  # noqa: B023
        d.processes[name].terminate()
        assert d.processes.pop(name).wait() == 0
    assert (checks(), in_s3()) == ([], before)


def failures(d: Deployment, storage: Storage) -> None:
    """Failures are reported. A new backup is deleted only if reading it back returns different content."""
    google = f"{AGENT} -gcs-endpoint http://{ADDRESS}"
    storage.objects[f"corrupt/consul-{1:019}-praetor.snap"] = b"old"
    assert "differs" in d.run(f"{google} -gcs-bucket corrupt -interval 0 -retain 1", CLOUDS, fails=True)
    assert [storage.objects[f"corrupt/{name}"] for name in storage.names("corrupt")] == [b"old"]

    assert "SlowDown" in d.run(f"{google} -gcs-bucket busy -interval 0", CLOUDS, fails=True)
    assert len(storage.names("busy")) == 1, "an unverified backup was deleted"

    wrong = " ".join(f"-aws-{key.replace('_', '-')} {value}" for key, value in S3.items())
    wrong += f" -aws-access-key-id {ROLE_KEYS[0]} -aws-secret-access-key wrong"
    d.start("c", f"{google} -gcs-bucket other {wrong} -max-failures 1", CLOUDS)
    wait_for("c steps down", lambda: "too many backups failed" in (d.dir / "c.log").read_text())
    wait_for("the failure stays visible", lambda: ("Snapshots", "critical") in checks())
    assert "SignatureDoesNotMatch" in (d.dir / "c.log").read_text()
    assert len(storage.names("other")) == 1
    d.kill("c")


def restore(d: Deployment, storage: Storage) -> None:
    """A multipart backup restores into a new cluster."""
    for number in range(18):
        value = os.urandom(500_000)
        assert ask(8500, f"/v1/kv/{number}", method="PUT", headers={"X-Consul-Token": MANAGEMENT}, body=value).text
    d.run("praetor kv put greeting hello", ADMIN)
    full = {"google_storage": [{"bucket": "full", "endpoint": f"http://{ADDRESS}"}]}
    (d.dir / "full.json").write_text(json.dumps({"snapshot_agent": {"backup_destinations": full}}))
    error = d.run(f"{ALL} -config-file full.json -interval 0", CLOUDS, fails=True)
    assert re.fullmatch("Error saving snapshot: gs://full: .*QuotaExceeded", error), error
    assert (len(storage.aborted), storage.uploads) == (1, {})

    d.kill("first")
    start_server(d, "second")
    d.run(f"curl -sSf -o stored.snap 127.0.0.1:{FILER}{in_s3()[-1]}")
    d.run("praetor snapshot restore stored.snap", ADMIN)
    assert d.run("praetor kv get greeting", ADMIN) == "hello"
    d.run(f"{AGENT} -interval 0 -local-path restored")


def main() -> None:
    """Runs the scenario."""
    with isolated("praetor", "weed") as d:
        storage = Storage()
        prepare(d)
        retention(d, storage)
        federation(d, storage)
        election(d)
        failures(d, storage)
        restore(d, storage)


if __name__ == "__main__":
    main()
