"""Imports from a server that imitates what Backblaze B2, AWS, Cloudflare R2, Google Cloud Storage and Ceph document."""

import gzip
import hashlib
import http.server
import select
import socket
import ssl
from typing import Any
from urllib.parse import parse_qsl, urlsplit

import pytest
from gateway.imports.sources import Importing
from harness import serve_http

DATE, HTTP_DATE = "2024-01-01T00:00:0{}.000Z", "Mon, 01 Jan 2024 00:00:0{} GMT"
PAGE = gzip.compress(b"page" * 100)
# The versions of each key, newest first: ID, second and data. A delete marker has no data.
VERSIONS = {"again": [("v3", 3, b"new"), ("v2", 2, None), ("v1", 1, b"old")], "page": [("v4", 4, PAGE)]}


def etag(data: bytes) -> str:
    return f'"{hashlib.md5(data).hexdigest()}"'


class Provider(http.server.BaseHTTPRequestHandler):
    """Has the bucket `data`, which it finds only in the host name."""

    may_read_tags, count = False, 0

    def log_message(self, *_: Any) -> None:
        pass

    def respond(self, status: int, body: bytes | str, **headers: str) -> None:
        body = body.encode() if isinstance(body, str) else body
        self.send_response_only(status)
        for name, value in (headers | {"content_length": str(len(body))}).items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def fail(self, status: int, code: str) -> None:
        self.respond(status, f"<Error><Code>{code}</Code></Error>")

    def do_GET(self) -> None:
        target = urlsplit(self.path)
        key, query = target.path[1:], dict(parse_qsl(target.query, keep_blank_values=True))
        if self.headers["Host"].startswith("data."):
            return self.object(key, query) if key else self.bucket(query)
        if key:
            return self.fail(301, "PermanentRedirect")
        bucket = f"<Bucket><Name>data</Name><CreationDate>{DATE.format(0)}</CreationDate></Bucket>"
        self.respond(200, f"<ListAllMyBucketsResult><Buckets>{bucket}</Buckets></ListAllMyBucketsResult>")

    do_HEAD = do_GET

    def bucket(self, query: dict[str, str]) -> None:
        if "versioning" in query:
            return self.respond(200, "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
        if "read-stats" in query:
            return self.respond(200, "", x_rgw_object_count=str(self.count))
        if "versions" not in query and "list-type" not in query:
            return self.fail(501, "NotImplemented")
        entries, root = [], "ListVersionsResult" if "versions" in query else "ListBucketResult"
        for key, versions in VERSIONS.items():
            if not key.startswith(query.get("prefix", "")) or key <= query.get("key-marker", ""):
                continue
            for index, (version, second, data) in enumerate(versions if "versions" in query else versions[:1]):
                kind = "DeleteMarker" if data is None else "Version" if "versions" in query else "Contents"
                fields = f"<Key>{key}</Key><VersionId>{version}</VersionId><IsLatest>{str(index == 0).lower()}</IsLatest>"
                fields += f"<LastModified>{DATE.format(second)}</LastModified>"
                fields += f"<Size>{len(data)}</Size><ETag>{etag(data)}</ETag>" if data else ""
                entries.append(f"<{kind}>{fields}</{kind}>")
        entries.sort(key=lambda entry: not entry.startswith("<DeleteMarker>"))
        self.respond(200, f"<{root}><IsTruncated>false</IsTruncated>{''.join(entries)}</{root}>")

    def object(self, key: str, query: dict[str, str]) -> None:
        found = [version for version in VERSIONS.get(key, []) if query.get("versionId", version[0]) == version[0]]
        if not found or found[0][2] is None:
            return self.fail(404, "NoSuchKey")
        if "tagging" in query:
            tags = "<Tagging><TagSet><Tag><Key>team</Key><Value>a</Value></Tag></TagSet></Tagging>"
            return self.respond(200, tags) if self.may_read_tags else self.fail(403, "AccessDenied")
        if "acl" in query:
            return self.fail(501, "NotImplemented")
        version, second, data = found[0]
        headers = {"etag": etag(data), "last_modified": HTTP_DATE.format(second), "x_amz_version_id": version}
        headers |= {"server": "AmazonS3"} | ({"x_amz_tagging_count": "1"} if self.may_read_tags else {})
        if data == PAGE and "gzip" in self.headers.get("Accept-Encoding", ""):
            headers["content_encoding"] = "gzip"
        elif data == PAGE:
            data = gzip.decompress(data)
        self.respond(200, data, **headers)


class Providers(Importing):
    def tunnel_to(self, port: int) -> int:
        """Starts a proxy that leads every name to this port."""

        class Proxy(http.server.BaseHTTPRequestHandler):
            def do_CONNECT(self) -> None:
                self.send_response_only(200 if self.headers["Proxy-Authorization"] == "Basic bWU6cEBzcw==" else 407)
                self.end_headers()
                with socket.create_connection(("127.0.0.1", port)) as server:
                    other = {server: self.connection, self.connection: server}
                    while ready := select.select(list(other), [], [], 30)[0]:
                        data = ready[0].recv(65536)
                        if not data:
                            return
                        other[ready[0]].sendall(data)

        return serve_http(self, Proxy)

    @pytest.mark.extended
    def test_a_virtual_hosted_service_behind_a_proxy(self) -> None:
        # By default, openssl marks a self-signed certificate as a CA.
        for name in ["own", "other"]:
            self.output(
                "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=s3 -days 2"
                f" -addext 'subjectAltName=DNS:s3.example.test,DNS:*.s3.example.test' -keyout {name}.key -out {name}.crt"
            )
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.directory / "own.crt", self.directory / "own.key")
        self.environment["HTTPS_PROXY"] = f"http://me:p%40ss@127.0.0.1:{self.tunnel_to(serve_http(self, Provider, context))}"
        self.embedded()
        self.refused("remote add old --s3 https://s3.example.test --remote-ca other.crt", "TLS with")
        self.refused("remote add old --s3 https://wrong.example.test --remote-ca own.crt", "not valid for name")
        self.admin("remote add old --s3 https://s3.example.test --remote-ca own.crt")
        self.refused("import start old --dry-run", "--virtual-hosted")
        self.admin("remote set old --virtual-hosted")

        self.admin("import start old")
        self.refused("import wait old", "AccessDenied")
        Provider.may_read_tags, Provider.count = True, 5
        self.admin("import switch old")
        self.refused("import wait old", "The source counts 5 objects, but lists only 4")
        self.admin("import accept old/data")
        self.assertIn("the source can be turned off", self.admin("import wait old"))

        self.assertEqual(self.s3.get_object(Bucket="data", Key="again")["Body"].read(), b"new")
        self.s3.delete_object(Bucket="data", Key="again", VersionId="v3")
        self.assertTrue(self.s3.list_object_versions(Bucket="data")["DeleteMarkers"][0]["IsLatest"])
        page = self.s3.get_object(Bucket="data", Key="page")
        self.assertEqual((page["ContentEncoding"], page["Body"].read(), page["TagCount"]), ("gzip", PAGE, 1))
