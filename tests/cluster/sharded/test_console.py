"""A tenant's link and a temporary key reach a bucket of an additional database (K4, ADR 110)."""

import json
import urllib.request

from cluster.sharded.store import Store
from harness import client


def test_a_customer_s_administrator_writes_to_a_bucket_that_a_manifest_manages(servers: Store) -> None:
    store, console = servers, servers.free_address()
    store.serve(new_buckets=[1], CAIRN_CONSOLE_LISTEN=console)
    store.wait_until_healthy()
    key = store.tenant("customer")
    s3 = client(store.gateway.endpoint, key=key)
    bucket = store.filled_bucket("files", 1, s3)
    manifest = {"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "spec": {}}
    (store.directory / "bucket.yaml").write_text(json.dumps(manifest | {"metadata": {"name": bucket, "namespace": "customer"}}))
    store.gateway.succeeds("apply -f bucket.yaml --apply")

    opener, headers = urllib.request.build_opener(urllib.request.ProxyHandler({})), {"origin": f"http://{console}"}
    link = store.gateway.admin("console --tenant customer")["url"].split("#")[1]
    with opener.open(urllib.request.Request(f"http://{console}/admin/sign-in", f"link={link}".encode(), headers)) as reply:
        headers |= {"cookie": reply.headers["set-cookie"].split(";")[0], "x-cairn-proof": json.load(reply)["proof"]}

    def send(path: str, body: bytes | None = None) -> str:
        url = f"http://{console}/admin/buckets/customer/{bucket}/{path}"
        with opener.open(urllib.request.Request(url, body, headers)) as reply:
            return str(reply.read().decode())

    page = send("access")
    assert "A manifest manages this bucket" in page and key[0] in page
    send("open", b"access=write")
    send("upload?key=uploaded", b"data")
    assert s3.get_object(Bucket=bucket, Key="uploaded")["Body"].read() == b"data"
