"""Replaces the catalog with its backup. A ConfigMap records the restore, so that another run continues it."""

import argparse
import contextlib
import dataclasses
import itertools
import json
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from backups import inspect, recovery_obstacle, reporter_of, utc
from kube import (
    CLUSTERS,
    FENCE,
    OBJECT_STORES,
    Failure,
    Lock,
    Release,
    dig,
    is_ready,
    is_running,
    is_unschedulable,
    name_of,
    say,
    state_of,
    wait,
)

GUIDE = "docs/operations/clustered-backup.md"
# The chart's default, for a release whose gateways are stopped already.
GATEWAYS_DEFAULT = 2
AUDIT_FAILED = 3


@dataclass
class Plan:
    replaced: str
    source: str
    name: str
    time: str
    settings: list[str]
    gateways: int
    segment_bytes: int = 0
    backup_id: str = ""
    # From here on, the gateways may serve the new Cluster.
    is_verified: bool = False
    # Only the audit remains.
    has_taken_over: bool = False

    def values(self) -> dict[str, Any]:
        # The ID leaves the release's values after the recovery. A later restore with --reuse-values would inherit it.
        restore = {"from": self.source, "time": self.time, "backupID": "" if self.is_verified else self.backup_id}
        return {"clusters": {"cloudNativePG": {"name": self.name, "restore": restore}}}

    def with_gateways(self, replicas: int) -> list[str]:
        return [*self.settings, f"gateway.replicas={replicas}"]


def record_name(release: Release) -> str:
    return f"{release.name}-restore-catalog"


def load(release: Release, values: Any) -> Plan | None:
    if not (record := release.get("configmap", record_name(release))):
        return None
    plan = Plan(**json.loads(record["data"]["plan"]))
    # An administrator may have started the gateways with Helm, and the new Cluster then has acknowledged writes.
    if release.cluster == plan.name and values["gateway"]["replicas"] and not plan.is_verified:
        plan.is_verified, plan.gateways = True, values["gateway"]["replicas"]
    return plan


def save(release: Release, plan: Plan) -> None:
    record = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": release.metadata(record_name(release))}
    release.kubectl("apply", "--filename=-", stdin=record | {"data": {"plan": json.dumps(dataclasses.asdict(plan))}})


def check_is_stopped(release: Release, cluster: str, options: argparse.Namespace) -> None:
    """A repeated command must not restore a store that the first one has brought back."""
    is_fenced = dig(release.get(CLUSTERS, cluster), "metadata", "annotations", FENCE) == '["*"]'
    ready = [name_of(pod) for pod in release.instances(cluster) if is_ready(pod)]
    if ready and not is_fenced and not options.stop_store:
        raise Failure(
            f"the catalog is not lost: the Cluster {cluster} has ready instances ({', '.join(ready)}). Nothing was changed. "
            "To stop the store and replace its catalog anyway, add --stop-store"
        )


def resumed(release: Release, plan: Plan, options: argparse.Namespace) -> Plan:
    unfinished = f"the restore of {plan.source} to {plan.time or 'its latest state'} into {plan.name} is unfinished"
    asked = {"--time": (options.time, plan.time), "--from": (options.source, plan.source), "--name": (options.name, plan.name)}
    for option, (given, recorded) in (asked | {"--set": (options.set, plan.settings)}).items():
        if given and given != recorded:
            raise Failure(f"{unfinished}, and {option} differs. To continue it, omit {option}. To abandon it, add --again")
    expected = [plan.name] if plan.is_verified else [plan.name, plan.replaced]
    if release.cluster not in expected or (plan.is_verified and not release.get(CLUSTERS, plan.name)):
        raise Failure(f"{unfinished}, but the release no longer has that Cluster. To start another restore, add --again")
    if release.cluster == plan.replaced:
        check_is_stopped(release, plan.replaced, options)
    say(f"Continuing the restore of {plan.source} into {plan.name}.")
    return plan


def planned(release: Release, values: Any, abandoned: Plan | None, options: argparse.Namespace) -> Plan:
    """Checks all that can be checked before the store stops, and prints the preview."""
    current = release.require_cluster()
    reporter_of(release)
    if abandoned and abandoned.is_verified and not options.source:
        raise Failure(f"the store may have served {abandoned.name}. Add --from {abandoned.name} or --from {abandoned.source}")
    if not (abandoned and not abandoned.is_verified and current == abandoned.name):
        check_is_stopped(release, current, options)
    key = values["clusters"]["masterKeySecret"]
    if not release.kubectl("get", "secret", key, "--ignore-not-found", "--output=name"):
        raise Failure(f"the Secret {key} is gone, and no gateway starts without it. Create it from your copy of the master key")
    source = options.source or (abandoned.source if abandoned else current)
    gateways = values["gateway"]["replicas"] or (abandoned.gateways if abandoned else GATEWAYS_DEFAULT)
    taken = {current, source, *map(name_of, release.find(CLUSTERS))}

    def unused_name(directories: list[str]) -> str:
        """A directory's name is that of its Cluster, with an optional suffix."""
        numbered = (f"{release.name[:36].rstrip('-')}-restored-{number}" for number in itertools.count(1))
        for name in [options.name] if options.name else numbered:
            if name not in taken and not any(f"{directory}-".startswith(f"{name}-") for directory in directories):
                return str(name)
        raise Failure(f"a Cluster or a directory of the backup has the name {options.name}. Choose another, or omit --name")

    plan = Plan(current, source, unused_name([]), options.time or "", options.set, gateways)
    # The values may name another bucket or directory, so this takes the reporter that the restore would install.
    documents = release.rehearse(plan.values(), plan.with_gateways(0)).split("\n---\n")
    (document,) = (text for text in documents if "\nkind: Deployment\n" in text and "report_backup.py" in text)
    reporter = json.loads(release.kubectl("create", "--dry-run=client", "--filename=-", "--output=json", stdin=document))
    target = datetime.fromisoformat(plan.time) if plan.time else None
    archive = inspect(release, reporter, "--question=source", *([f"--time={target.isoformat()}"] if target else []))
    if archive.get("problem"):
        known = f" The bucket has backups of: {', '.join(archive['directories'])}." if archive.get("directories") else ""
        raise Failure(f"{archive['problem']}. Nothing was changed.{known} Check --from, --time and the backup's values")
    uploaded = utc(archive["uploaded"])
    if target and target > datetime.fromisoformat(archive["uploaded"]):
        raise Failure(f"the usable WAL in {archive['url']} ends before {uploaded}. Choose an earlier time, or omit --time")
    if archive["gap"] and not plan.time and not options.accept_incomplete_restore:
        raise Failure(
            f"the restore would be incomplete: {archive['url']} lacks the WAL segment {archive['gap']}, and has later ones. "
            f"Put that segment back. To lose all writes after about {uploaded}, add --accept-incomplete-restore"
        )
    plan.name, plan.segment_bytes = unused_name(archive["directories"]), archive["segment_bytes"]
    plan.backup_id = archive["backup_id"]
    is_present = release.get(CLUSTERS, current)
    say(f"  Backup:       {archive['url']}, from the base backup {plan.backup_id} of {utc(archive['base_backup'])}")
    say(f"  Restores to:  {plan.time or f'the end of the WAL archive, whose last usable segment arrived at {uploaded}'}")
    say(f"  Old Cluster:  {current} {'is shut down, and keeps its volumes and its backups' if is_present else 'is gone'}")
    say(f"  New Cluster:  {plan.name}")
    say(f"  Gateways:     stopped until the restore is verified, and then {gateways} in each zone")
    say("Later writes disappear, and access keys that were revoked later work again.")
    return plan


def fence(release: Release, cluster: str) -> None:
    """PostgreSQL archives its last WAL when it shuts down."""
    if release.get(CLUSTERS, cluster):
        release.kubectl("annotate", CLUSTERS, cluster, "--overwrite", f'{FENCE}=["*"]')
        wait(lambda: f"the instances of {cluster} shut down" if any(map(is_ready, release.instances(cluster))) else None)


def cluster_obstacle(release: Release, name: str) -> str | None:
    cluster, pods = release.get(CLUSTERS, name), release.instances(name)
    if not cluster:
        raise Failure(f"the Cluster {name} was deleted. To start another restore, add --again")
    # The store serves with two instances, and the third may have lost its datacentre.
    is_enough = sum(map(is_ready, pods)) >= 2 and any(map(is_unschedulable, pods))
    advice = "Correct the cause, and repeat the command. To choose another time or backup, add --again"
    return None if is_ready(cluster) or is_enough else recovery_obstacle(release, cluster, pods, advice)


def recover(release: Release, plan: Plan, lock: Lock) -> None:
    lock.renew()
    fence(release, plan.replaced)
    say(f"Stopping the gateways, and creating the Cluster {plan.name}.")
    lock.renew()
    release.upgrade(plan.values(), plan.with_gateways(0))

    def old_gateways() -> str | None:
        pods = ", ".join(f"{name_of(pod)} on {pod['spec'].get('nodeName', 'no node')}" for pod in release.gateways())
        return f"these gateways must end (if a node is lost and surely off, delete it): {pods}" if pods else None

    wait(lambda: cluster_obstacle(release, plan.name))
    wait(old_gateways)


def verify(release: Release, plan: Plan, is_accepted: bool) -> None:
    verdict = inspect(release, reporter_of(release), "--question=verdict", f"--segment-bytes={plan.segment_bytes}")
    state = "may be incomplete" if verdict["state"] == "unknown" else f"is {verdict['state']}"
    if verdict["state"] != "complete" and not is_accepted:
        step = "Correct that, and repeat the command" if verdict["state"] == "unknown" else "To recover once more, add --again"
        raise Failure(
            f"the restore {state}: {verdict['detail']}. The gateways stay stopped. {step}. To serve this catalog anyway, add "
            f"--accept-incomplete-restore. See {GUIDE}#if-the-restore-is-incomplete"
        )
    say(f"The restore {state}: {verdict['detail']}.")


def take_over(release: Release, plan: Plan, lock: Lock) -> None:
    say("Starting the gateways. The restored catalog then takes over the SeaweedFS clusters.")
    lock.renew()
    release.upgrade(plan.values(), plan.with_gateways(plan.gateways))

    def takeover() -> str | None:
        pods = release.gateways()
        if not any(map(is_running, pods)):
            return "; ".join(f"{name_of(pod)} {state_of(pod)}" for pod in pods) or "the gateways have no pods"
        lock.renew()
        release.admin("catalog", "restored")
        return None

    wait(takeover)
    # The chart derives max_connections from the number of gateways, so PostgreSQL may restart.
    wait(lambda: cluster_obstacle(release, plan.name))
    wait(lambda: None if any(map(is_ready, release.gateways())) else "no gateway is ready")


def finish(release: Release, plan: Plan, is_accepted: bool) -> int:
    kubectl = release.suggested_kubectl
    say("\nThe store serves the restored catalog. Add these values to your values file, because later upgrades need them:\n")
    say(f'  clusters:\n    cloudNativePG:\n      name: {plan.name}\n      restore: {{from: {plan.source}, time: "{plan.time}"}}')
    if plan.settings:
        say(f"\nAlso add those of --set: {','.join(plan.settings)}")
    say("\nAfter the review below, you can delete the old Clusters with their volumes, and their directories in the bucket:\n")
    for old in sorted({plan.source, plan.replaced}):
        say(f"  {kubectl} delete --ignore-not-found {CLUSTERS}/{old}")
        if dig(release.get(CLUSTERS, plan.name), "spec", "plugins"):
            say(f"  {kubectl} delete --ignore-not-found {OBJECT_STORES} {old} {old}-restore")
    say("\nThe audit now names the objects whose chunks were deleted after the backup. If you interrupt it, it continues.\n")
    is_intact = False
    with contextlib.suppress(KeyboardInterrupt):
        is_intact = release.follow_admin("data-audit", "start")
    statuses = []
    wait(lambda: statuses.append(release.admin("catalog", "status")))
    review = f"catalog reviewed {statuses[0]['generation']}"
    review += f" --timeline {statuses[0]['unattested']}" if statuses[0].get("unattested") else ""
    review += " --accept-incomplete-restore" if is_accepted else ""
    say(f"\nGarbage collection is paused. Review what was lost ({GUIDE}#3-review-what-was-lost).")
    say("This command then resumes it, which permanently deletes the data that the restored catalog does not reference:\n")
    say(f"  {kubectl} exec service/{release.name}-admin -- cairn admin {review}")
    return 0 if is_intact else AUDIT_FAILED


def restore_catalog(release: Release, options: argparse.Namespace) -> int:
    release.require_cluster()
    say(f"{release.title}.")
    lock = Lock(release, "restore-catalog")
    with lock.held() if options.apply else contextlib.nullcontext():
        # The run that held the Lease may have changed the release.
        release.refresh()
        values = release.values()
        recorded = load(release, values)
        if recorded and not options.again:
            plan = resumed(release, recorded, options)
        else:
            plan = planned(release, values, recorded, options)
        if not options.apply:
            say("Nothing was changed. To proceed, repeat the command with --apply.")
            return 0
        lock.renew()
        save(release, plan)
        if not plan.is_verified:
            recover(release, plan, lock)
            verify(release, plan, options.accept_incomplete_restore)
            plan.is_verified = True
            lock.renew()
            save(release, plan)
        if not plan.has_taken_over:
            take_over(release, plan, lock)
            plan.has_taken_over = True
            save(release, plan)
    code = finish(release, plan, options.accept_incomplete_restore)
    # Another run may have begun a new restore during the audit.
    if load(release, values) == plan:
        release.delete("configmap", record_name(release))
    return code
