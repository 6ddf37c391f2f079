"""The catalog's backup on three nodes: its documented repairs and restores."""

import json
import time

import backups
import release
from commands import CONTROL_PLANE, WAIT_SECONDS, get, kubectl, report, run
from harness import CommandError, eventually
from restoring import Restoring, destroy_catalog, recover
from scenario import documented, node_of, node_other_than, primary, psql, switch_over


class Restore(Restoring):
    def setUp(self) -> None:
        super().setUp()
        self.write()
        backups.enable()

    def restore_latest_state(self, uses_command: bool = True) -> None:
        """Replaces the running catalog with its backup, which must have every object."""
        written = self.write_objects("latest", 2)
        backups.wait_until_restorable("writes")
        if uses_command:
            self.restore("--stop-store")
        else:
            self.restore_with_values("cairn-catalog", "catalog-2")
        self.assertEqual(self.readable("latest"), set(written))

    def lose_backups(self) -> None:
        """The reported point follows the bucket's content, and the reporter repairs the backup."""
        store, before = backups.store(), backups.restorable_to()
        for key in backups.keys("wals")[-3:]:
            store.delete_object(Bucket=backups.BUCKET, Key=key)
        eventually("the gap is reported", lambda: (point := backups.restorable_to()) is None or point < before, 120)
        backups.wait_until_restorable("a gap")
        for key in backups.keys("base"):
            store.delete_object(Bucket=backups.BUCKET, Key=key)
        eventually("there is no restorable point", lambda: backups.restorable_to() is None, 120)
        backups.wait_until_restorable("the loss of all base backups")

    def lose_bucket(self) -> None:
        """Suspending the backup releases the WAL that an unusable bucket holds back, and resuming it takes a base backup."""

        def unarchived() -> int:
            query = "SELECT count(*) FROM pg_ls_archive_statusdir() WHERE name LIKE '%.ready'"
            return int(kubectl(f"exec {primary()['metadata']['name']} -- psql -Atc", query))

        upgrade = "helm", "upgrade", "cairn", release.CHART, "--reuse-values", "--set"
        endpoint = "clusters.cloudNativePG.backup.endpoint"
        run(*upgrade, f"{endpoint}=https://{CONTROL_PLANE}:9201")
        eventually(
            "there is unarchived WAL", lambda: psql(primary(), "SELECT pg_switch_wal()") and unarchived() >= 4, WAIT_SECONDS
        )
        self.write()
        documented(backups.GUIDE, "suspend the backup")
        eventually("PostgreSQL has released the WAL", lambda: unarchived() == 0, WAIT_SECONDS)
        backups.wait_for_sidecars(expected=False)
        run(*upgrade, f"{endpoint}=https://{backups.ADDRESS},clusters.cloudNativePG.backup.suspend=false")
        backups.wait_for_sidecars()
        backups.wait_until_restorable("the backup is resumed")

    def test_lost_backups(self) -> None:
        self.lose_backups()
        self.restore_latest_state()

    def test_lost_bucket(self) -> None:
        self.lose_bucket()
        self.restore_latest_state(uses_command=False)

    def test_interrupted_restore(self) -> None:
        """The bucket refuses a download during the first recovery. The second also has the writes just before the restore."""
        segment = psql(primary(), "SELECT pg_walfile_name(pg_current_wal_insert_lsn())")
        written = self.write_objects("archived", 2)
        backups.wait_until_restorable("writes", is_idle=False)
        # The command reads the archive's last segment before it starts, so that must be a later one.
        backups.wait_until_restorable("a later segment")
        report(json.dumps(backups.status()))
        last = self.write_objects("last", 2)
        resource = f"arn:aws:s3:::{backups.BUCKET}/cairn/cairn-catalog/wals/*/{segment}*"
        denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": resource}
        store = backups.store()
        store.put_bucket_policy(Bucket=backups.BUCKET, Policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
        with self.assertRaisesRegex(CommandError, "the restore is incomplete.* add --again"):
            recover("restore-catalog --stop-store --apply")
        store.delete_bucket_policy(Bucket=backups.BUCKET)
        self.assertEqual(get(f"pods --selector={release.GATEWAYS}")["items"], [])
        # This verdict makes the catalog refuse its review.
        restored = get("pod/cairn-restored-1-1")
        eventually(
            "the reporter has a verdict",
            lambda: psql(restored, "SELECT state FROM cairn.pending_restore()") == "incomplete",
            WAIT_SECONDS,
        )
        self.restore("--again")
        self.assertEqual((self.readable("archived"), self.readable("last")), (set(written), set(last)))

    def test_lost_catalog(self) -> None:
        # The recovery must follow the WAL to another timeline.
        switch_over(node_other_than(node_of(primary())))
        backups.wait_until_restorable("a switchover")

        acknowledged = self.write_objects("lost", 100)
        reported, destroyed = backups.restorable_to(), backups.now()
        destroy_catalog()
        with self.assertRaisesRegex(CommandError, "is gone"):
            run("helm", "upgrade", "cairn", release.CHART, "--reuse-values")
        kubectl("delete backups.postgresql.cnpg.io --all")
        self.restore("--name catalog-2")
        lost = [acknowledged[key] for key in acknowledged.keys() - self.readable("lost")]
        first_lost = min(lost, default=destroyed)
        seconds = (destroyed - first_lost).total_seconds()
        report(f"measured: {len(lost)} of {len(acknowledged)} objects are lost, those of the last {seconds:.0f} s")
        self.assertLess(seconds, 60)
        self.assertGreater(first_lost, reported)

        with self.under_load("serve from the restored catalog"):
            self.write()
            # The clients that record the history pause for seconds between their requests.
            time.sleep(30)

    def test_restore_to_a_time(self) -> None:
        """A restored Cluster has backups of its own, and the reported point is a valid target."""
        self.restore_latest_state()
        before = self.write_objects("before", 2)
        point = backups.wait_until_restorable("a restore")
        self.write_objects("after", 2)
        backups.wait_until_restorable("later writes")
        self.restore(f"--stop-store --time {point.isoformat()}")
        self.assertEqual((self.readable("before"), self.readable("after")), (set(before), set()))
