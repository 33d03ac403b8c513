"""A loopback mock of Google Cloud Storage's XML API, Azure Blob Storage, the GCE metadata server and AWS STS.

It checks the kind of credentials that a request has, but no signature.
"""

import json
import re
import threading
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import parse_qsl, unquote, urlsplit

ADDRESS = "127.0.0.1:9900"
ROLE_KEYS = ("role-id", "role-secret")
"""The credentials that STS issues."""


class Storage(ThreadingHTTPServer):
    """A mock object store. Bucket `corrupt` alters reads, `full` refuses an upload's second part, `busy` refuses downloads."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", int(ADDRESS.split(":")[1])), Handler)
        self.objects: dict[str, bytes] = {}
        self.uploads: dict[str, list[bytes]] = {}
        self.aborted: list[str] = []
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def names(self, bucket: str) -> list[str]:
        """The objects in a bucket or container."""
        return sorted(key.split("/", 1)[1] for key in list(self.objects) if key.startswith(f"{bucket}/"))


class Handler(BaseHTTPRequestHandler):
    """Handles one request to the mock object store."""

    server: Storage

    def respond(self) -> None:
        """Serves any method."""
        url = urlsplit(self.path)
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        status, reply = self.route(unquote(url.path).strip("/"), dict(parse_qsl(url.query, keep_blank_values=True)), body)
        data = reply.encode() if isinstance(reply, str) else reply
        self.send_response(status)
        headers = {"Content-Length": str(len(data)), "ETag": '"1"', "Last-Modified": formatdate(usegmt=True)}
        headers["Content-Type"] = "multipart/mixed; boundary=b"
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data)

    do_GET = do_PUT = do_POST = do_DELETE = respond

    def route(self, path: str, query: dict[str, str], body: bytes) -> tuple[int, str | bytes]:
        """Issues credentials, checks them, and lists buckets."""
        if path.startswith("computeMetadata/"):
            return 200, json.dumps({"access_token": "gce-token", "expires_in": 3600})
        if path == "google-sts" and b"subject_token=external-jwt" in body:
            issued = {"issued_token_type": "urn:ietf:params:oauth:token-type:access_token", "token_type": "Bearer"}
            return 200, json.dumps(issued | {"access_token": "gce-token", "expires_in": 3600})
        if b"Action=AssumeRole&" in body[:100] and "Credential=user-id/" in self.headers["Authorization"]:
            keys = f"<AccessKeyId>{ROLE_KEYS[0]}</AccessKeyId><SecretAccessKey>{ROLE_KEYS[1]}</SecretAccessKey>"
            result = f"<AssumeRoleResult><Credentials>{keys}</Credentials></AssumeRoleResult>"
            return 200, f"<AssumeRoleResponse>{result}</AssumeRoleResponse>"
        azure = "x-ms-version" in self.headers
        if not self.headers.get("Authorization", "").startswith("SharedKey account:" if azure else "Bearer gce-token"):
            return 403, ""
        if "/" in path:
            return self.blob(path, query, body)
        if query.get("comp") == "batch":
            del self.server.objects[re.findall(r"DELETE /(\S+)", body.decode())[0]]
            return 202, "--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 202 Accepted\r\n\r\n\r\n--b--\r\n"
        names = [name for name in self.server.names(path) if name.startswith(query.get("prefix", ""))]
        sizes = {name: len(self.server.objects[f"{path}/{name}"]) for name in names}
        if azure:
            time = f"<Last-Modified>{formatdate(usegmt=True)}</Last-Modified><Content-Type>a/b</Content-Type>"
            blob = "<Blob><Name>{}</Name><Properties><Content-Length>{}</Content-Length>" + time + "</Properties></Blob>"
            blobs = "".join(blob.format(*item) for item in sizes.items())
            return 200, f"<EnumerationResults><Blobs>{blobs}</Blobs></EnumerationResults>"
        entry = "<Contents><Key>{}</Key><Size>{}</Size><LastModified>2100-01-01T00:00:00Z</LastModified></Contents>"
        return 200, f"<ListBucketResult>{''.join(entry.format(*item) for item in sizes.items())}</ListBucketResult>"

    def blob(self, key: str, query: dict[str, str], body: bytes) -> tuple[int, str | bytes]:
        """Reads, writes and deletes objects."""
        objects, uploads = self.server.objects, self.server.uploads
        if self.command == "GET" and key.startswith("busy/"):
            return 503, "<Error><Code>SlowDown</Code></Error>"
        if self.command == "GET":
            return 200, objects[key][::-1] if key.startswith("corrupt/") else objects[key]
        if "uploads" in query:
            return 200, "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>"
        if key.startswith("full/") and query.get("partNumber") == "2":
            return 400, "<Error><Code>QuotaExceeded</Code></Error>"
        if self.command == "DELETE" and "uploadId" in query:
            self.server.aborted.append(key)
            del uploads[key]
        elif self.command == "DELETE":
            del objects[key]
        elif "partNumber" in query or query.get("comp") == "block":
            uploads.setdefault(key, []).append(body)
        elif "uploadId" in query or query.get("comp") == "blocklist":
            assert len(re.findall(b"<Part>|<Uncommitted>", body)) == len(uploads[key])
            objects[key] = b"".join(uploads.pop(key))
            return 200, "<CompleteMultipartUploadResult><ETag>1</ETag></CompleteMultipartUploadResult>"
        else:
            objects[key] = body
        return 200, ""

    def log_message(self, *_args: object, **_kwargs: object) -> None:
        """Logs nothing."""
