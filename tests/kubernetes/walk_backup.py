"""Tests that the chart's snapshot agent makes restorable backups with TLS and ACLs enabled."""

import contextlib
import http.server
import json
import ssl
import threading
import urllib.parse
from collections.abc import Iterator

from harness import EXAMPLES, Json, Release, expect, step, until
from outside import Outside, outside

VALUES = EXAMPLES / "mesh/values.yaml"
CONTAINER = "consul-snapshot-agent"
PORT = 19443


@contextlib.contextmanager
def bucket(vm: Outside) -> Iterator[dict[str, bytes]]:
    """Serves the S3 bucket `backups` over HTTPS with a private CA, and yields its objects. It checks no signatures."""
    objects: dict[str, bytes] = {}

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def key(self) -> str:
            return urllib.parse.urlsplit(self.path).path.removeprefix("/backups").lstrip("/")

        def answer(self, body: bytes = b"") -> None:
            self.send_response(200)
            self.send_header("Content-Length", str(len(body)))
            self.send_header("ETag", '"1"')
            self.send_header("Last-Modified", self.date_time_string())
            self.end_headers()
            self.wfile.write(body)

        def do_PUT(self) -> None:
            objects[self.key()] = self.rfile.read(int(self.headers["Content-Length"]))
            self.answer()

        def do_GET(self) -> None:
            row = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2025-01-01T00:00:00Z</LastModified></Contents>"
            rows = "".join(row.format(key, len(body)) for key, body in list(objects.items()))
            self.answer(objects[self.key()] if self.key() else f"<ListBucketResult>{rows}</ListBucketResult>".encode())

        def log_message(self, *_: object) -> None:
            pass

    vm.praetor("tls", "ca", "create")
    vm.praetor("tls", "cert", "create", "-server", "-additional-ipaddress", vm.address)
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(vm.directory / "dc1-server-consul-0.pem", vm.directory / "dc1-server-consul-0-key.pem")
    with http.server.ThreadingHTTPServer((vm.address, PORT), Handler) as server:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        try:
            yield objects
        finally:
            server.shutdown()
            thread.join()


def saving_instance(release: Release) -> str:
    """Waits until one snapshot agent is registered and has a verified backup, and returns its ID."""

    def probe() -> str:
        instances = release.api.get("/v1/health/service/consul-snapshot")
        checks = [(c["Name"], c["Status"]) for instance in instances for c in instance["Checks"]]
        expect(len(instances) == 1 and ("Consul Snapshot Agent Saving Snapshots", "passing") in checks, str(instances))
        return str(instances[0]["Service"]["ID"])

    return until("one snapshot agent is registered and saves snapshots", probe)


def run(release: Release) -> None:
    """Backs up to the server's volume, then to object storage, and restores from there."""
    cluster = release.cluster

    def install(settings: Json) -> None:
        agent = {"enabled": True, "interval": "2s"} | settings
        release.install(VALUES, {"connectInject": {"enabled": False}, "server": {"snapshotAgent": agent}})

    with step("without a configuration, backups go to the server's volume"):
        install({})
        first = saving_instance(release)
        script = "praetor snapshot inspect $(ls /consul/data/backups/*.snap | tail -n 1)"
        cluster.exec(release.namespace, "consul-server-0", CONTAINER, script)

    with outside(cluster) as vm, bucket(vm) as objects:
        with step("with one, they go to object storage, and the replaced instance has deregistered"):
            release.api.put("/v1/kv/backed-up", "value")
            storage = {"s3_bucket": "backups", "s3_region": "test", "s3_endpoint": f"https://{vm.address}:{PORT}"}
            access = {"s3_force_path_style": True, "access_key_id": "id", "secret_access_key": "secret"}
            config = {"snapshot_agent": {"snapshot": {"retain": 0}, "aws_storage": storage | access}}
            release.create_secret("backups", "config", json.dumps(config))
            ca = (vm.directory / "consul-agent-ca.pem").read_text()
            install({"configSecret": {"secretName": "backups", "secretKey": "config"}, "caCert": ca})
            until("a backup is in the bucket", lambda: objects)
            expect(saving_instance(release) != first, "the first instance is still registered")

        with step("a backup restores"):
            (vm.directory / "backup.snap").write_bytes(objects[min(objects)])
            (vm.directory / "ca.pem").write_text(cluster.secret(release.namespace, "consul-ca-cert", "tls.crt"))
            release.api.delete("/v1/kv/backed-up")
            vm.use_token(release.api.token)
            server = (f"-http-addr=https://{release.api.host}:8501", "-ca-file=ca.pem", "-tls-server-name=localhost")
            vm.praetor("snapshot", "restore", *server, "backup.snap")
            expect(release.api.get("/v1/kv/backed-up?raw") == "value", "the key is not restored")
        release.uninstall()
