"""The COSI driver's buckets and keys on three nodes."""

import os
import time
from typing import Any

import boto3
import cosi
import release
from botocore.exceptions import ClientError
from commands import get, kubectl, run
from scenario import Scenario, admin, node_of, node_other_than, primary, switch_over


class Cosi(Scenario):
    def test_cosi(self) -> None:
        def clients(access: Any) -> list[Any]:
            """One client for each gateway."""
            key = access["credentials"]["s3"]["secrets"]
            session = boto3.Session(key["accessKeyID"], key["accessSecretKey"], region_name=key["region"])
            pods = get(f"pods --selector={release.GATEWAYS}")["items"]
            return [session.client("s3", endpoint_url=f"http://{pod['status']['podIP']}:9000") for pod in pods]

        cosi.install()
        bucket_id = cosi.claim("photos")
        photo, content = {"Bucket": bucket_id.split("/")[1], "Key": "photo"}, os.urandom(100_000)
        writer = cosi.grant("photos", bucket_id, "cairn")
        self.assertEqual(writer["credentials"]["s3"]["secrets"]["endpoint"], "http://cairn.storage.svc")
        for s3 in clients(writer):
            s3.put_object(**photo, Body=content)

        # The driver and its keys outlive the catalog's primary and the driver's pod.
        switch_over(node_other_than(node_of(primary())))
        kubectl("delete pod --selector=app.kubernetes.io/component=cosi")
        release.wait_until_ready()
        reader = cosi.grant("photos", bucket_id, "cairn-readonly")
        for s3 in clients(reader) + clients(writer):
            self.assertEqual(s3.get_object(**photo)["Body"].read(), content)
        for s3 in clients(reader):
            self.assertRaisesRegex(ClientError, "AccessDenied", s3.delete_object, **photo)

        for access in (reader, writer):
            revoked = clients(access)
            cosi.call("RevokeBucketAccess", bucketId=bucket_id, accountId=access["accountId"])
            # R3 allows a gateway this long.
            time.sleep(1)
            for s3 in revoked:
                self.assertRaisesRegex(ClientError, "InvalidAccessKeyId", s3.get_object, **photo)
        kubectl(f"--namespace={cosi.NAMESPACE} delete bucketaccesses,bucketclaims --all")
        cosi.call("DeleteBucket", bucketId=bucket_id)
        self.assertIn(photo["Bucket"], admin("trash list"))
        run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--set=cosi.enabled=false")
