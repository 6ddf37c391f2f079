"""Clients that count the body bytes on their own sockets, and that list what a bucket stores. None reads a figure of Cairn's."""

import base64
import hashlib
import http.client
import http.server
import json
import random
import re
import string
import threading
import unittest
from collections import Counter
from dataclasses import dataclass, field
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode
from xml.etree import ElementTree

from botocore.auth import S3SigV4Auth, SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

# What the guide says that a version, a delete marker, an upload and a part count as.
ROW_BYTES = 128
# The most that the encoding and the default headers add to a row, and that the encoding adds to a header or a tag.
ROW_SLACK, PAIR_SLACK = 64, 4
# The most that the wrapped data key of an encrypted version adds.
DATA_KEY_SLACK = 128
LISTINGS = {"versions", "uploads", "list-type"}
VERSIONING = "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes

    def xml(self) -> ElementTree.Element:
        return ElementTree.fromstring(re.sub(rb' xmlns="[^"]*"', b"", self.body))

    def exceeds_quota(self) -> bool:
        """The console reports a refusal in words, for a bulk operation with status 200."""
        return b"<Code>QuotaExceeded<" in self.body or self.body.startswith(b"{") and b"quota" in self.body.lower()


def exchange(address: str, method: str, target: str, body: bytes, headers: dict[str, str]) -> Response:
    connection = http.client.HTTPConnection(address, timeout=120)
    try:
        connection.request(method, target, body or None, headers)
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read())
    finally:
        connection.close()


class CountingProxy(http.server.ThreadingHTTPServer):
    """Stands before the destination of replication, and counts the request bodies by bucket."""

    def __init__(self, test: unittest.TestCase, destination: str) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.destination, self.received, self.lock = destination, Counter[str](), threading.Lock()
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        test.addCleanup(self.server_close)
        test.addCleanup(self.shutdown)


class Forwarder(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: CountingProxy

    def forward(self) -> None:
        assert "Transfer-Encoding" not in self.headers
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        with self.server.lock:
            self.server.received[re.split("[/?]", self.path)[1]] += len(body)
        response = exchange(self.server.destination, self.command, self.path, body, dict(self.headers))
        self.send_response_only(response.status)
        for name, value in response.headers.items():
            if name.lower() not in ["content-length", "transfer-encoding"] or self.command == "HEAD":
                self.send_header(name, value)
        if self.command != "HEAD":
            self.send_header("Content-Length", str(len(response.body)))
        self.end_headers()
        self.wfile.write(response.body)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward


class Console:
    """The session of an access key, or of an administrator's link. It sends the requests that the pages send."""

    def __init__(self, address: str, key: Credentials | str) -> None:
        self.address, self.headers = address, {"Origin": f"http://{address}"}
        if isinstance(key, str):
            response = self.send("POST", "/admin/sign-in", {"link": key.split("#")[1]})
        else:
            response = self.send("POST", "/sign-in", {"key": key.access_key, "secret": key.secret_key})
        assert response.status == 200, response
        self.headers |= {
            "Cookie": response.headers["Set-Cookie"].split(";")[0],
            "x-cairn-proof": json.loads(response.body)["proof"],
        }

    def send(self, method: str, path: str, fields: dict[str, Any], data: bytes | None = None) -> Response:
        form = urlencode(fields, doseq=True)
        if method == "GET" or data is not None:
            return exchange(self.address, method, f"{path}?{form}", data or b"", self.headers)
        headers = self.headers | {"Content-Type": "application/x-www-form-urlencoded"}
        return exchange(self.address, method, path, form.encode(), headers)


@dataclass
class Call:
    """A request to the S3 endpoint. The route of its operation supplies the method and the subresource."""

    key: str = ""
    body: bytes | str = b""
    query: dict[str, str] = field(default_factory=dict)
    headers: dict[str, str] = field(default_factory=dict)
    method: str = ""
    path: str | None = None
    service: str | None = "s3"
    status: int | None = None
    """The expected status, unless it is a success."""
    is_free: bool = False
    """Whether the billing guide lists the operation as not counted."""
    document: bytes | None = None
    """The object that a website must send."""


@dataclass
class Stored:
    """The contents of a bucket. The encoding of metadata is not public, so it is between `metadata` and `metadata + slack`."""

    data: int = 0
    metadata: int = 0
    slack: int = 0
    current: set[str] = field(default_factory=set)
    markers: Counter[str] = field(default_factory=Counter)

    def add(self, key: str, size: int = 0, pairs: list[tuple[str, str]] | None = None) -> None:
        self.data += size
        self.metadata += ROW_BYTES + len(key.encode()) + sum(len(f"{name}{value}".encode()) for name, value in pairs or [])
        self.slack += 0 if pairs is None else ROW_SLACK + PAIR_SLACK * len(pairs)

    def margin_since(self, before: Stored) -> int:
        """A full quota admits one delete marker over each existing object."""
        return sum(ROW_BYTES + len(key.encode()) for key in self.markers - before.markers if key in before.current)


def stored_pairs(headers: Any) -> list[tuple[str, str]]:
    """The name of a standard header is not stored, nor is the prefix of user metadata."""
    matches = [re.fullmatch("x-amz-meta-(.*)|content-disposition", name, re.IGNORECASE) for name in headers]
    return [(match[1] or "", headers[match[0]]) for match in matches if match]


class Scene:
    """The bucket of one workload, with its random values and the bill that its S3 requests must cause."""

    def __init__(self, customer: Any, bucket: str, seed: str) -> None:
        self.customer, self.bucket, self.random = customer, bucket, random.Random(seed)
        self.bill, self.exists, self.uploads = Counter[str](), False, dict[str, list[tuple[str, str]]]()

    def send(self, call: Call) -> Response:
        """Sends a request, and adds it to the bill by the rules of the billing guide."""
        body, address = call.body.encode() if isinstance(call.body, str) else call.body, self.customer.address
        path = call.path or f"/{self.bucket}/{quote(call.key)}".removesuffix("" if call.key else "/")
        target = f"{path}?{urlencode(call.query, quote_via=quote)}".removesuffix("?")
        digest = {"Content-MD5": base64.b64encode(hashlib.md5(body).digest()).decode()} if body and call.service else {}
        request = AWSRequest(call.method, f"http://{address}{target}", call.headers | digest, body)
        if "x-amz-trailer" in call.headers:
            del request.headers["Content-MD5"]
            request.context["checksum"] = {"request_algorithm": {"in": "trailer"}}
        if call.service:
            (S3SigV4Auth if call.service == "s3" else SigV4Auth)(self.customer.key, call.service, "us-east-1").add_auth(request)
        response = exchange(address, call.method, target, body, dict(request.headers))
        if not (call.is_free or response.status == 403 or response.status >= 500):
            self.bill.update({self.kind(call): 1, "bytesIn": len(body), "bytesOut": len(response.body)})
        elif call.document:
            self.bill["bytesOut"] += len(response.body)
        return response

    @staticmethod
    def kind(call: Call) -> str:
        if call.method == "DELETE" or "delete" in call.query:
            return "deletes"
        if call.method in ["PUT", "POST"]:
            return "writes"
        lists_objects = not (call.key or call.path or call.query)
        return "lists" if call.method == "GET" and (lists_objects or {*LISTINGS, "uploadId"} & set(call.query)) else "reads"

    def must(self, method: str, key: str = "", body: bytes | str = b"", headers: Any = None, **query: str) -> Response:
        response = self.send(Call(key, body, query, headers or {}, method))
        assert response.status < 300, (self.bucket, method, key, query, response.status, response.body)
        return response

    def word(self, longest: int, letters: str = string.ascii_lowercase) -> str:
        return "".join(self.random.choices(letters, k=self.random.randint(max(6, longest // 4), longest)))

    def name(self, folder: str = "a/") -> str:
        return f"{folder}{self.word(8)}{self.word(120, string.ascii_letters + ' +%=é雪')}x"

    def data(self, smallest: int = 1) -> bytes:
        """Small objects are stored in the catalog, and others in chunks."""
        return self.random.randbytes(smallest + self.random.randrange(self.random.choice(self.customer.sizes)))

    def tags(self, fewest: int = 0) -> dict[str, str]:
        return {self.word(60): self.word(200) for _ in range(self.random.randint(fewest, 6))}

    def attributes(self) -> dict[str, str]:
        headers = {f"x-amz-meta-{self.word(20)}": self.word(400) for _ in range(self.random.randint(0, 4))}
        return headers | {"Content-Disposition": self.word(100), "x-amz-tagging": urlencode(self.tags(1))}

    def create(self, is_locked: bool = False) -> Scene:
        if not self.exists:
            headers = {"x-amz-bucket-object-lock-enabled": "true"} if is_locked else {}
            response = self.send(Call(headers=headers, method="PUT", is_free=True))
            assert response.status == 200, response
            self.exists = True
        return self

    def locked(self) -> Scene:
        return self.create(is_locked=True)

    def configured(self, subresource: str, document: str) -> Scene:
        self.create().must("PUT", body=document, **{subresource: ""})
        return self

    def versioned(self) -> Scene:
        return self.configured("versioning", VERSIONING)

    def put(self, key: str = "", data: bytes | None = None, headers: dict[str, str] | None = None) -> str:
        key, data = key or self.name(), self.data() if data is None else data
        self.last = self.create().must("PUT", key, data, self.attributes() if headers is None else headers)
        return key

    def start(self, key: str) -> str:
        headers = self.attributes()
        return self.started(self.create().must("POST", key, headers=headers, uploads=""), headers)

    def started(self, response: Response, headers: dict[str, str]) -> str:
        """S3 does not show the metadata and tags of an upload, so they are remembered."""
        upload, tags = response.xml().findtext("UploadId"), headers["x-amz-tagging"].split("&")
        self.uploads[upload] = stored_pairs(headers) + [tuple(tag.split("=")) for tag in tags]
        return upload

    def upload(self) -> tuple[str, str, str]:
        """Returns the key, the ID and the ETag of an upload with one part."""
        upload = self.start(key := self.name())
        return key, upload, self.must("PUT", key, self.data(), uploadId=upload, partNumber="1").headers["ETag"]

    def listing(self, key: str = "", **query: str) -> ElementTree.Element:
        root = self.must("GET", key, **query).xml()
        assert root.findtext("IsTruncated") == "false"
        return root

    def stored(self) -> Stored:
        """Lists every version, delete marker, upload and part."""
        found, first = Stored(), self.send(Call(query={"versions": ""}, method="GET"))
        if first.status == 404:
            # A bucket that does not exist has no bill.
            self.bill.subtract(lists=1, bytesOut=len(first.body))
            return found
        versions = first.xml()
        assert versions.findtext("IsTruncated") == "false", first
        for row in versions.iter("Version"):
            key, version = row.findtext("Key"), row.findtext("VersionId")
            headers = self.must("HEAD", key, versionId=version).headers
            tags = self.must("GET", key, tagging="", versionId=version).xml().iter("Tag")
            pairs = stored_pairs(headers) + [(tag.findtext("Key"), tag.findtext("Value")) for tag in tags]
            found.add(key, int(row.findtext("Size")), pairs)
            found.slack += DATA_KEY_SLACK * any(name.lower() == "x-amz-server-side-encryption" for name in headers)
            found.current |= {key} if row.findtext("IsLatest") == "true" else set()
        for row in versions.iter("DeleteMarker"):
            found.add(row.findtext("Key"))
            found.markers[row.findtext("Key")] += 1
        for row in self.listing(uploads="").iter("Upload"):
            key, upload = row.findtext("Key"), row.findtext("UploadId")
            found.add(key, pairs=self.uploads.get(upload, []))
            for part in self.listing(key, uploadId=upload).iter("Part"):
                found.add("", int(part.findtext("Size")))
        return found
