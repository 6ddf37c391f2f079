"""Handles the simple cases of barman-cloud-wal-restore on a standby, before that command loads boto3 (ADR 73).

A failover waits for about eleven such commands in sequence, and loading takes most of their time. The chart mounts this file as
`sitecustomize`, which Python imports first. It sends the same listing as Barman Cloud, reports a missing file, and downloads a
timeline history. For a segment, and after an error, an unknown option or an unknown version, Barman Cloud runs as usual.
"""

from __future__ import annotations

import os
import sys

# Exit statuses of barman-cloud-wal-restore.
RESTORED, NOT_FOUND = 0, 1
TIMEOUT_SECONDS = 2
LOG_SECONDS = 0.5
# The releases of Barman with which the results were compared. Another could store its files under other keys.
KNOWN_VERSIONS = {"3.16", "3.17", "3.18", "3.19", "3.20"}
# Any other variable of the SDK could give Barman Cloud another server or account.
KNOWN_VARIABLES = {
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_DEFAULT_REGION",
    "AWS_CA_BUNDLE",
    "AWS_EC2_METADATA_DISABLED",
    "AWS_REQUEST_CHECKSUM_CALCULATION",
    "AWS_RESPONSE_CHECKSUM_VALIDATION",
}
REGION = os.environ.get("AWS_DEFAULT_REGION", "us-east-1")


class Unsupported(Exception):
    """Barman Cloud could have another result than this script."""


def package_directory(name: str) -> str:
    """Finds a package without loading it."""
    from importlib.machinery import PathFinder

    spec = PathFinder.find_spec(name)
    if not spec or not spec.origin:
        raise Unsupported(f"the package {name} is missing")
    return os.path.dirname(spec.origin)


def check_version() -> None:
    # importlib.metadata would take longer to load than the lookup takes.
    entries = map(os.path.splitext, os.listdir(os.path.dirname(package_directory("barman"))))
    versions = [name.split("-")[1] for name, kind in entries if name.startswith("barman-") and kind.endswith("-info")]
    if not versions or any(".".join(version.split(".")[:2]) not in KNOWN_VERSIONS for version in versions):
        raise Unsupported(f"the chart does not know Barman {' or '.join(versions) or 'without a version'}")


def ca_bundle() -> str:
    """The file that boto3 trusts."""
    for variable in ("AWS_CA_BUNDLE", "REQUESTS_CA_BUNDLE"):
        if variable in os.environ:
            return os.environ[variable]
    try:
        import certifi
    except ImportError:
        return f"{package_directory('botocore')}/cacert.pem"
    return str(certifi.where())


def signed_headers(host: str, path: str, query: str) -> dict[str, str]:
    """Signs a GET request with Signature Version 4."""
    # Each function has its own imports, because every Python program in the container loads this file.
    import hmac
    import time
    from hashlib import sha256

    date, payload = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), sha256().hexdigest()
    headers = {"host": host, "x-amz-content-sha256": payload, "x-amz-date": date}
    names, scope = ";".join(headers), f"{date[:8]}/{REGION}/s3/aws4_request"
    request = "\n".join(["GET", path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, payload])
    digest = f"AWS4{os.environ['AWS_SECRET_ACCESS_KEY']}".encode()
    for part in [*scope.split("/"), f"AWS4-HMAC-SHA256\n{date}\n{scope}\n{sha256(request.encode()).hexdigest()}"]:
        digest = hmac.digest(digest, part.encode(), "sha256")
    fields = f"Credential={os.environ['AWS_ACCESS_KEY_ID']}/{scope}, SignedHeaders={names}, Signature={digest.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {fields}"}


def get(endpoint: str, path: str, parameters: dict[str, str]) -> bytes:
    import ssl
    from contextlib import closing
    from http.client import HTTPConnection, HTTPSConnection
    from urllib.parse import quote, urlencode

    scheme, _, host = endpoint.rstrip("/").partition("://")
    if scheme == "http":
        connection = HTTPConnection(host, timeout=TIMEOUT_SECONDS)
    else:
        # From Python 3.13 on, create_default_context rejects CAs that boto3 accepts, and accepts chains that it rejects.
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.hostname_checks_common_name = False
        tls.load_verify_locations(ca_bundle())
        connection = HTTPSConnection(host, timeout=TIMEOUT_SECONDS, context=tls)
    path, query = quote(path), urlencode(sorted(parameters.items()), quote_via=quote)
    with closing(connection):
        connection.request("GET", f"{path}?{query}".rstrip("?"), headers=signed_headers(host, path, query))
        response = connection.getresponse()
        if response.status != 200:
            raise OSError(f"the server responded with {response.status}")
        return response.read()


def suffixes(endpoint: str, bucket: str, prefix: str) -> list[str]:
    """Returns the rest of each key that starts with the prefix."""
    from xml.etree import ElementTree

    listing = ElementTree.fromstring(get(endpoint, f"/{bucket}", {"list-type": "2", "prefix": prefix}))
    if [listing.findtext("{*}" + field) for field in ("Name", "Prefix", "IsTruncated")] != [bucket, prefix, "false"]:
        raise OSError("the response is not the complete listing")
    return [entry.findtext("{*}Key", "").removeprefix(prefix) for entry in listing.iterfind("{*}Contents")]


def restore(arguments: list[str]) -> int | None:
    """Returns the command's exit status, or None to start Barman Cloud."""
    endpoint = f"https://s3.{REGION}.amazonaws.com"
    if arguments[0] == "--endpoint-url":
        _, endpoint, *arguments = arguments
    if arguments[:2] != ["--cloud-provider", "aws-s3"] or len(arguments) != 6:
        raise Unsupported("the command has unknown options")
    destination, server, name, target = arguments[2:]
    data = os.environ["PGDATA"]
    is_history, is_local = name.endswith(".history"), os.path.exists(f"{data}/pg_wal/{name}")
    # The restore of a backup ends at the first missing file, so only Barman Cloud reports one.
    if os.path.exists(f"{data}/recovery.signal"):
        return None
    check_version()
    # A timeline's history never changes, and PostgreSQL reads its own copy next.
    if is_history and is_local:
        return NOT_FOUND
    settings = {variable for variable in os.environ if variable.startswith("AWS_") or variable.upper().endswith("_PROXY")}
    if unknown := settings - KNOWN_VARIABLES:
        raise Unsupported(f"the environment has {', '.join(sorted(unknown))}")
    if not os.path.exists(f"{data}/standby.signal"):
        return None
    bucket, _, path = destination.removeprefix("s3://").partition("/")
    key = os.path.join(path, server, "wals", "" if is_history else name[:16], name)
    found = suffixes(endpoint, bucket, key)
    # A promotion archives the old timeline's last segment as partial. The new timeline's first segment has the same records.
    if not found or (is_local and found == [".partial.gz"]):
        return NOT_FOUND
    if is_history and found == [".gz"]:
        import gzip
        from pathlib import Path

        Path(target).write_bytes(gzip.decompress(get(endpoint, f"/{bucket}/{key}.gz", {})))
        return RESTORED
    return None


def log(message: str) -> None:
    """A broken log must not keep Barman Cloud from starting."""
    import contextlib
    import threading

    def write() -> None:
        with contextlib.suppress(OSError):
            os.write(2, f"{message}\n".encode(errors="replace"))

    writer = threading.Thread(target=write, daemon=True)
    writer.start()
    writer.join(LOG_SECONDS)


if os.path.basename(sys.argv[0]) == "barman-cloud-wal-restore":
    try:
        if (status := restore(sys.argv[1:])) is not None:
            # Python treats SystemExit in this module as a fatal error.
            os._exit(status)
    except Exception as error:
        # The text of other errors could contain the request's headers.
        cause = error if isinstance(error, (OSError, Unsupported)) else type(error).__name__
        log(f"the fast WAL lookup failed, so Barman Cloud starts: {cause}")
