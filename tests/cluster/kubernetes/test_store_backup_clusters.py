"""On three nodes with `mode: clusters`, the store is backed up to a bucket, destroyed and restored as documented."""

import json
import shutil
import unittest

import backups
import release
from botocore.exceptions import ClientError
from commands import STATE, WAIT_SECONDS, ZONES, get, kubectl, report, run, write
from harness import eventually
from node import directory_of
from store_backups import Application, client, confirm_store, documented, ready_gateways

FIRST, SECOND = (f"s3://{backups.BUCKET}/{prefix}" for prefix in ("store", "restored-1"))


def destroy_release() -> None:
    """Leaves only the Secret with the CA of the backup's service."""
    volumes = [directory_of(claim) for claim in get("pvc")["items"]]
    run("helm", "uninstall", "cairn")
    kubectl("delete clusters.postgresql.cnpg.io --all")

    def has_no_pods() -> bool:
        # A controller can replace a pod until the garbage collector has deleted that controller.
        kubectl("delete pods --all --grace-period=1")
        return not get("pods,replicasets,statefulsets")["items"]

    eventually("the pods are gone", has_no_pods, WAIT_SECONDS)
    kubectl("delete pvc,configmaps,leases,secrets --field-selector=metadata.name!=backup-ca")
    for volume in volumes:
        shutil.rmtree(volume)


class ClusteredStoreBackup(unittest.TestCase):
    def test_new_release(self) -> None:
        application, root = Application(), release.secret("cairn-root")
        objects = application.write("before")
        backups.start_store()
        key = release.secret("cairn-backup")
        credentials = f"KEY_ID={key['accessKeyID']} SECRET_KEY={key['secretAccessKey']}"
        values = json.loads(run("helm", "get", "values", "cairn", "--output=json"))
        backup = values["clusters"]["backup"] = {
            "destination": FIRST,
            "endpoint": f"https://{backups.ADDRESS}",
            "region": backups.REGION,
            "credentialsSecret": "backup-key",
            "caSecret": "backup-ca",
        }
        write(STATE / "values.yaml", values)
        documented("copy the key")
        documented("store the access key", credentials)
        documented("apply the values")
        release.wait_until_ready()
        self.assertIn(f"{FIRST} is complete", documented("back up now"))

        report("destroying the release")
        destroy_release()

        report("restoring the store")
        values["clusters"] |= {"restore": {"from": FIRST}, "backup": backup | {"destination": SECOND}}
        write(STATE / "values.yaml", values)
        documented("store the access key", credentials)
        documented("install from the backup")
        # The documented command would wait for days.
        eventually("the gateways are ready", lambda: len(ready_gateways()) == len(ZONES), WAIT_SECONDS)
        documented("wait for the restore")
        self.assertEqual(application.read(), objects)
        confirm_store()
        self.assertIn(f"{SECOND} is complete", documented("back up now"))

        new_root = release.secret("cairn-root")
        client(new_root["accessKeyID"], new_root["secretAccessKey"]).list_buckets()
        with self.assertRaisesRegex(ClientError, "InvalidAccessKeyId|AccessDenied"):
            client(root["accessKeyID"], root["secretAccessKey"]).list_buckets()
