"""Rate limits and the quota of a tenant. The tests assert only bounds that a slow machine cannot break."""

import time

import pytest
from gateway.tenants.provider import Connection, Flood, Provider, Tenant
from harness import error_of, eventually

MIB = 1 << 20
FORM = {"Content-Type": "multipart/form-data; boundary=b"}


@pytest.mark.extended
class Limits(Provider):
    def requests(self, acme: Tenant, other: Tenant) -> None:
        url = acme.url(self.gateway, "small")
        for limit, shown in [
            ("tenant set acme", r"Requests per second +2\n"),
            ("bucket set data --tenant acme", " 2 requests/s"),
        ]:
            self.assertRegex(self.admin(f"{limit} --requests 2/s"), shown)
            started = time.monotonic()
            with Flood([url] * 4) as flood:
                eventually("requests are refused", lambda flood=flood: flood.count(503) > 20)
                other.s3.list_objects_v2(Bucket="data")
                eventually("the status says so", lambda: "The tenant acme sent" in str(self.gateway.admin("status")["attention"]))
            self.assertLessEqual(flood.count(), 2 * (time.monotonic() - started + 1))
            self.admin(f"{limit} --requests none")
            self.assertEqual({Connection(url).send()[0] for _ in range(20)}, {200})

    def other_clients(self, acme: Tenant) -> None:
        """M2, M3: forged, expired, denied and anonymous requests leave the limit to the tenant's keys."""
        self.admin("bucket publish data --tenant acme --prefix small")
        alias, url = (self.gateway.admin("bucket show data --tenant acme")["alias"], acme.url(self.gateway, "small"))
        self.admin("tenant set acme --requests 10")
        fields = acme.s3.generate_presigned_post("data", "form", ExpiresIn=-60)["fields"] | {"file": "x"}
        parts = [f'--b\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n' for name, value in fields.items()]
        expired = "".join([*parts, "--b--\r\n"]).encode()
        with Flood([url.replace("small", "forged"), f"{self.url}/{alias}/private", f"{self.url}/{alias}/small"]) as flood:
            eventually("anonymous requests are refused", lambda: flood.count(503) > 20)
            for _ in range(20):
                self.assertEqual(Connection(f"{self.url}/data", expired, "POST", **FORM).send()[0], 403)
            self.assertEqual({Connection(url).send()[0] for _ in range(4)}, {200})
        self.assertEqual([set(statuses) for statuses in flood.each], [{403}, {403}, {200, 503}])

    def bodies(self, acme: Tenant) -> None:
        self.admin("tenant set acme --requests none --bandwidth '4 MiB/s'")
        started = time.monotonic()
        acme.s3.put_object(Bucket="data", Key="large", Body=bytes(6 * MIB))
        self.assertEqual(len(acme.s3.get_object(Bucket="data", Key="large")["Body"].read()), 6 * MIB)
        # The first second's bytes and the last piece do not wait.
        self.assertGreater(time.monotonic() - started, 1.5)
        self.admin("tenant set acme --size 10Mi")
        self.admin("tenant set acme --buckets 5")
        self.assertEqual(self.gateway.admin("tenant show acme")["rate"], {"bytesPerSecond": 4 * MIB})
        self.admin("tenant set acme --requests none --bandwidth none")

    def quota(self, acme: Tenant, other: Tenant) -> None:
        acme.s3.create_bucket(Bucket="second")
        target, source = ({"Bucket": "second", "Key": "more"}, {"CopySource": "data/large"})
        part = target | {"PartNumber": 1, "UploadId": acme.s3.create_multipart_upload(**target)["UploadId"]}
        for write in [
            lambda: acme.s3.put_object(**target, Body=bytes(5 * MIB)),
            lambda: acme.s3.copy_object(**target, **source),
            lambda: acme.s3.upload_part(**part, Body=bytes(5 * MIB)),
            lambda: acme.s3.upload_part_copy(**part, **source),
        ]:
            self.assertEqual(error_of(write), (403, "QuotaExceeded"))
        chunked = Connection(acme.url(self.gateway, "chunked", "put_object"), [bytes(MIB)] * 4 + [b"x"])
        self.assertEqual(chunked.send()[0], 403)
        other.s3.put_object(Bucket="data", Key="large", Body=bytes(11 * MIB))
        self.assertEqual(self.gateway.admin("tenant show acme")["usedBytes"], 6 * MIB + 1)
        acme.s3.delete_object(Bucket="data", Key="large")
        time.sleep(0.3)
        acme.s3.put_object(**target, Body=bytes(5 * MIB))

    def limit(self) -> None:
        acme, other = Tenant(self.gateway, "acme"), Tenant(self.gateway, "other")
        acme.s3.put_object(Bucket="data", Key="small", Body=b"x")
        self.refused("tenant set acme", "--requests")
        self.refused("tenant set acme --requests 0", "from 1")
        self.refused("tenant set acme --bandwidth 100", "at least 64KiB")
        self.refused("tenant set acmee --requests 5", "no tenant")
        self.refused("bucket set data --requests 5", "no bucket")
        self.requests(acme, other)
        self.other_clients(acme)
        self.bodies(acme)
        self.quota(acme, other)

    def test_embedded(self) -> None:
        self.embedded()
        self.limit()

    @pytest.mark.sharded
    def test_clustered(self) -> None:
        self.clustered()
        self.limit()
