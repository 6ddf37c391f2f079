"""One store on three nodes loses a disk, a datacentre and its catalog. Each recovery runs the commands of its page."""

import contextlib
import hashlib
import json
import os
import random
import shutil
import signal
import subprocess
import time
from collections.abc import Iterator

import backups
import pytest
import release
from client import BUCKET
from commands import LOGS, WAIT_SECONDS, get, is_ready, kubectl, marked_block, report, shell
from harness import CommandError, eventually
from node import Node, directory_of
from restoring import Restoring, destroy_catalog, recover
from scenario import admin, documented, primary, psql, switch_over, with_variables

GUIDE = "operations/recover-kubernetes.md"
# Empty, inline, one chunk and several chunks.
SIZES = [0, 100, 16_385, 40_000, 300_000, 9_000_000]
FUNCTIONS = "SELECT count(*) FROM pg_proc WHERE proname = 'request_rewind'"


def script(block: str, variables: str = "") -> str:
    return with_variables(marked_block(GUIDE, "define the functions") + marked_block(GUIDE, block), variables)


def from_page(block: str, variables: str = "") -> str:
    started = time.monotonic()
    output = shell(script(block, variables))
    report(f"{output}measured: {block}: {time.monotonic() - started:.0f} s")
    return output


def uids(kinds: str) -> dict[str, str]:
    return {f"{item['kind']}/{item['metadata']['name']}": item["metadata"]["uid"] for item in get(kinds)["items"]}


def replaced_claims(before: dict[str, str]) -> set[str]:
    return {name.partition("/")[2] for name, _ in before.items() - uids("pvc").items()}


@contextlib.contextmanager
def interrupted_restore(after: str, interruption: signal.Signals) -> Iterator[None]:
    """Runs the restore until it has printed `after`, and interrupts it when the caller's block ends."""
    log = LOGS / f"restore-{interruption.name}.log"
    with log.open("w") as output:
        command = ["sh", "-ec", script("restore the catalog")]
        process = subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)
    try:
        eventually(
            f"the restore has printed {after!r}", lambda: after in log.read_text() or process.poll() is not None, WAIT_SECONDS
        )
        assert process.poll() is None, log.read_text()
        yield
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, interruption)
        process.wait()
        report(log.read_text())


class Recovery(Restoring):
    objects: dict[str, str]

    def write_sizes(self, prefix: str) -> None:
        for size in SIZES:
            key, body = f"{prefix}/{size}", random.Random(f"{prefix}/{size}").randbytes(size)
            self.s3.put_object(Bucket=BUCKET, Key=key, Body=body)
            self.objects[key] = hashlib.sha256(body).hexdigest()

    def compare(self) -> None:
        """Reads every object, and has the audit verify every copy in the three zones."""
        keys = [entry["Key"] for entry in self.s3.list_objects_v2(Bucket=BUCKET)["Contents"]]
        read = {key: hashlib.sha256(self.s3.get_object(Bucket=BUCKET, Key=key)["Body"].read()).hexdigest() for key in keys}
        self.assertEqual(read, self.objects)
        report(admin("data-audit start --settle 2s"))

    def lose_disk(self) -> None:
        pod, claim = "cairn-lucerne-volume-0", "data-cairn-lucerne-volume-0"
        volume = f"pv/{get(f'pvc/{claim}')['spec']['volumeName']}"
        kubectl(f"patch {volume} --patch", json.dumps({"spec": {"persistentVolumeReclaimPolicy": "Delete"}}))
        self.assertIn(f"{pod} keeps its volume", from_page("preview a disk's replacement", f"POD={pod}"))
        # The next pod cannot mount the volume.
        directory = directory_of(get(f"pvc/{claim}"))
        failed = directory.rename(directory.with_name("failed"))
        kubectl(f"delete pod {pod} --grace-period=1")
        shutil.rmtree(failed)
        self.write_sizes("without-a-disk")
        claims = uids("pvc")
        self.assertIn(f"{pod} gets an empty volume", from_page("preview a disk's replacement", f"POD={pod}"))
        self.assertEqual(replaced_claims(claims), set())
        from_page("replace a disk", f"POD={pod}")
        self.assertEqual(replaced_claims(claims), {claim})
        self.assertEqual(get(volume)["spec"]["persistentVolumeReclaimPolicy"], "Retain")
        self.compare()

    def lose_datacentre(self) -> None:
        """It has the catalog's primary. Its successor has another name and another label."""
        node = Node("gland")
        switch_over(node)
        instance, claims = primary()["metadata"]["name"], uids("pvc")
        node.kill()
        eventually("there is a new primary", lambda: primary()["metadata"]["name"] != instance, 120)
        self.write_sizes("without-a-datacentre")
        node.replace("bern")
        eventually(
            "only the new node is ready", lambda: is_ready(get("node/bern")) and not is_ready(get("node/gland")), WAIT_SECONDS
        )
        with self.assertRaisesRegex(CommandError, "kubectl delete node gland"):
            from_page("replace a zone", "DATACENTRE=bern")
        from_page("delete the lost nodes", "LOST=gland")
        with self.assertRaisesRegex(CommandError, "the zone geneva runs in geneva"):
            from_page("replace a zone", "DATACENTRE=geneva")
        self.assertIn(f"{instance} gets an empty volume", from_page("preview a zone's replacement", "DATACENTRE=bern"))
        self.assertEqual(replaced_claims(claims), set())
        from_page("replace a zone", "DATACENTRE=bern")
        self.assertEqual(replaced_claims(claims), {instance, "data-cairn-gland-master-0", "data-cairn-gland-volume-0"})
        release.wait_until_ready()
        self.assertFalse(json.loads(admin("--json catalog status"))["mayLack"])
        self.compare()

    def prove_backup(self) -> None:
        self.write_sizes("before-the-proof")
        # The catalog now resembles that of an older release, so the chart's Job must create the functions after the restore.
        psql(primary(), "DROP SCHEMA cloudnativepg CASCADE")
        backups.wait_until_restorable("the writes")
        kinds = "clusters,objectstores,pvc,secrets"
        before, started = uids(kinds), time.monotonic()
        output = documented(backups.GUIDE, "test the backup", f"\n{marked_block(backups.GUIDE, 'define recover')}")
        report(f"{output}measured: test the backup: {time.monotonic() - started:.0f} s")
        self.assertIn(f"with {len(self.objects)} current object versions", output)
        eventually("the temporary resources are gone", lambda: uids(kinds) == before, 60)
        listing = backups.store().list_objects_v2(Bucket=backups.BUCKET, Prefix="cairn/", Delimiter="/")
        self.assertEqual(listing["CommonPrefixes"], [{"Prefix": "cairn/cairn-catalog/"}])

    def lose_catalog(self) -> None:
        with self.assertRaisesRegex(CommandError, "the catalog is not lost"):
            from_page("restore the catalog")
        destroy_catalog()
        # The next reporter cannot start, because the Cluster's Secrets are gone.
        kubectl("delete pod --selector=app.kubernetes.io/component=backup --wait=false")
        with self.assertRaisesRegex(CommandError, "has no completed base backup.* has backups of: cairn-catalog"):
            recover("restore-catalog --from cairn-catalogue --apply")
        self.assertIn("New Cluster:  cairn-restored-1", from_page("preview the restore"))
        self.assertEqual(uids("clusters"), {})
        self.restore_with_interruptions()

    def restore_with_interruptions(self) -> None:
        started = time.monotonic()
        with interrupted_restore("Waiting: cairn-restored-1-1", signal.SIGKILL):
            with self.assertRaisesRegex(CommandError, "restore-catalog already runs"):
                from_page("restore the catalog")
        with interrupted_restore("Starting the gateways", signal.SIGTERM):
            self.assertEqual(list(uids("clusters")), ["Cluster/cairn-restored-1"])
        kubectl("wait --for=delete lease/cairn-restore-catalog --timeout=2m")
        output = from_page("restore the catalog")
        report(f"measured: the restore with two interruptions: {time.monotonic() - started:.0f} s")
        self.conclude(output)
        self.compare()
        kubectl("wait --for=condition=Complete job --selector=app.kubernetes.io/component=functions --timeout=5m")
        self.assertEqual(psql(primary(), FUNCTIONS), "1")
        with self.assertRaisesRegex(CommandError, "the catalog is not lost"):
            from_page("restore the catalog")
        self.write_sizes("after-the-restore")
        self.compare()

    @pytest.mark.timeout(2400)
    def test_disk_datacentre_and_catalog(self) -> None:
        self.objects = {}
        self.write_sizes("first")
        backups.enable()
        self.lose_disk()
        self.lose_datacentre()
        self.prove_backup()
        self.lose_catalog()
