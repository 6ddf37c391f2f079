"""Reads the catalog's backup, follows its recovery, and tests it beside the store."""

import argparse
import contextlib
import copy
import json
import secrets
import time
from datetime import UTC, datetime, timedelta
from typing import Any

from kube import (
    CLUSTERS,
    OBJECT_STORES,
    CommandFailure,
    Failure,
    Lock,
    Release,
    dig,
    is_ready,
    label_of,
    name_of,
    say,
    state_of,
    wait,
)

PLUGIN = "barman-cloud.cloudnative-pg.io"
CHECK_GUIDE = "docs/operations/clustered-backup.md#check-the-backup"
INSPECTION_SECONDS_MAX = 900
# The limit of the alert CairnCatalogBackup.
AGE_MAX = timedelta(minutes=15)
# What a temporary Cluster needs of the catalog's spec. Any other field could make it archive, or publish it.
COPIED_FIELDS = """
    imageName imageCatalogRef imagePullPolicy imagePullSecrets storage walStorage tablespaces resources affinity env envFrom
    projectedVolumeTemplate inheritedMetadata podSecurityContext securityContext seccompProfile postgresUID postgresGID
""".split()
COPIED_SETTINGS = ["parameters", "shared_preload_libraries"]


def utc(moment: datetime | str) -> str:
    parsed = datetime.fromisoformat(moment) if isinstance(moment, str) else moment
    return parsed.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def reporter_of(release: Release) -> Any:
    reporter = release.get("deployment", f"{release.name}-backup-reporter")
    if not reporter:
        raise Failure("the chart does not back up this release's catalog. See docs/operations/clustered-backup.md#on-kubernetes")
    return reporter


def inspect(release: Release, reporter: Any, *arguments: str) -> Any:
    """Runs files/inspect_backup.py in a copy of the reporter's pod. The reporter itself cannot start without its Cluster."""
    pod = copy.deepcopy(reporter["spec"]["template"]) | {"apiVersion": "v1", "kind": "Pod"}
    name = pod["metadata"]["name"] = f"{release.name}-inspect-{secrets.token_hex(3)}"
    spec, container = pod["spec"], pod["spec"]["containers"][0]
    spec |= {"restartPolicy": "Never", "activeDeadlineSeconds": INSPECTION_SECONDS_MAX, "automountServiceAccountToken": False}
    for owner, key in ((spec, "volumes"), (container, "volumeMounts")):
        owner[key] = [entry for entry in owner[key] if not entry["name"].startswith("postgresql")]
    container["command"] = [*(word.replace("report_backup.py", "inspect_backup.py") for word in container["command"]), *arguments]
    deadline = time.monotonic() + INSPECTION_SECONDS_MAX

    def obstacle() -> str | None:
        found = release.get("pod", name)
        # A sidecar that a service mesh has added keeps the pod running.
        statuses = dig(found, "status", "containerStatuses") or []
        if any(entry["name"] == container["name"] and dig(entry, "state", "terminated") for entry in statuses):
            return None
        if not found or time.monotonic() > deadline:
            raise Failure(f"the pod that reads the backup has not finished. See `{release.suggested_kubectl} get events`")
        state = state_of(found)
        return f"the pod {name} {state if '(' in state else 'reads the backup'}"

    try:
        release.kubectl("create", "--filename=-", stdin=pod)
        wait(obstacle)
        log = release.kubectl("logs", name, f"--container={container['name']}")
    finally:
        with contextlib.suppress(Failure):
            release.delete("pod", name)
    results = [line for line in log.splitlines() if line.startswith("{")]
    if not results:
        raise Failure(f"the pod that reads the backup has failed:\n{log.strip()}")
    return json.loads(results[-1])


def recovery_obstacle(release: Release, cluster: Any, pods: list[Any], advice: str) -> str:
    """Describes a Cluster that is not ready yet. Fails if its recovery has failed repeatedly."""
    name, log = name_of(cluster), None
    if not dig(cluster, "status", "currentPrimary"):
        for pod in pods:
            for entry in dig(pod, "status", "initContainerStatuses") or []:
                if entry["name"] == "bootstrap-instance" and entry["restartCount"] >= 2 and dig(entry, "state", "waiting"):
                    log = [name_of(pod), "--container=bootstrap-instance"]
        # Before CloudNativePG 1.31, a Job recovers the backup.
        for job in release.find("jobs", f"cnpg.io/cluster={name}") if not pods else []:
            if (dig(job, "status", "failed") or 0) >= 3 and not dig(job, "status", "active"):
                log = [f"job/{name_of(job)}"]
    if log:
        raise Failure(f"the recovery into {name} has failed:\n{release.kubectl('logs', *log, '--tail=15')}{advice}")
    return "; ".join(f"{name_of(pod)} {state_of(pod)}" for pod in pods if not is_ready(pod)) or f"the Cluster {name} is not ready"


def scratch_source(release: Release, live: Any, name: str) -> tuple[Any, list[Any]]:
    """The entry of externalClusters that reads the backup of `live`, and the ObjectStore that it needs, if any."""
    spec, stores = live["spec"], []
    source: dict[str, Any] = {"name": name_of(live)}
    parameters = next((entry["parameters"] for entry in spec.get("plugins", []) if entry["name"] == PLUGIN), None)
    if parameters:
        store = json.loads(release.kubectl("get", OBJECT_STORES, parameters["barmanObjectName"], "--output=json"))
        settings = {key: value for key, value in store["spec"].items() if key != "retentionPolicy"}
        settings["configuration"]["wal"] = {"maxParallel": 8}
        stores.append(
            {"apiVersion": store["apiVersion"], "kind": "ObjectStore", "metadata": release.metadata(name), "spec": settings}
        )
        server = parameters.get("serverName", name_of(live))
        source["plugin"] = {"name": PLUGIN, "parameters": {"barmanObjectName": name, "serverName": server}}
    elif store := dig(spec, "backup", "barmanObjectStore"):
        source["barmanObjectStore"] = {"serverName": name_of(live)} | store | {"wal": {"maxParallel": 8}}
    else:
        raise Failure("the backup is suspended. Set clusters.cloudNativePG.backup.suspend=false, and wait for a base backup")
    return source, stores


def scratch_cluster(release: Release, live: Any, name: str, source: Any, backup_id: str) -> Any:
    """A Cluster with one instance that recovers this base backup and its WAL, and archives nothing."""
    spec = live["spec"]
    recovery = {"source": source["name"], "recoveryTarget": {"backupID": backup_id}, "database": "cairn", "owner": "cairn"}
    scratch = {key: spec[key] for key in COPIED_FIELDS if key in spec} | {
        "instances": 1,
        "enablePDB": False,
        "smartShutdownTimeout": 0,
        "postgresql": {key: value for key, value in spec["postgresql"].items() if key in COPIED_SETTINGS},
        "bootstrap": {"recovery": recovery},
        "externalClusters": [source],
    }
    return {"apiVersion": live["apiVersion"], "kind": "Cluster", "metadata": release.metadata(name), "spec": scratch}


def delete_scratch(release: Release, name: str, has_store: bool) -> None:
    for kind in [CLUSTERS, OBJECT_STORES] if has_store else [CLUSTERS]:
        if found := release.get(kind, name):
            if label_of(found, "cairn/recovery") != release.release:
                raise Failure(f"the test needs the name {name}, but has not created the {found['kind']} with that name")
            release.delete(kind, name)
    wait(lambda: f"Kubernetes deletes the Cluster {name}" if release.find("pods,pvc", f"cnpg.io/cluster={name}") else None)


def query_scratch(release: Release, name: str, statement: str) -> Any:
    """Waits for the recovery. The statement returns one JSON value. The instance restarts once, to drop the plugin's sidecar."""
    results = []

    def obstacle() -> str | None:
        cluster, pods = release.get(CLUSTERS, name), release.instances(name)
        if not cluster:
            raise Failure(f"the Cluster {name} was deleted. Repeat the command")
        if not any(map(is_ready, pods)):
            return recovery_obstacle(release, cluster, pods, f"The backup does not restore. See {CHECK_GUIDE}")
        psql = ["psql", "--no-psqlrc", "--no-align", "--tuples-only", "--dbname=cairn", f"--command={statement}"]
        try:
            results.append(release.kubectl("exec", name_of(pods[0]), "--container=postgres", "--", *psql, seconds=None))
        except CommandFailure as failure:
            if "ERROR: " in str(failure):
                raise Failure(f"the backup restores, but holds no usable catalog of Cairn: {failure}") from None
            raise
        return None

    wait(obstacle)
    return json.loads(results[0])


def check_recovery(archive: Any, found: Any, started: datetime) -> str:
    """Compares the recovery with the archive as it was before. PostgreSQL takes a failed download for the archive's end."""
    timeline, position = [line.split()[:2] for line in found["history"].splitlines() if line[:1].isdigit()][-1]
    high, low = position.split("/")
    if int(timeline) < archive["timeline"] or (int(high, 16) << 32 | int(low, 16)) < archive["end"]:
        raise Failure(
            f"the restore is incomplete: the recovery ended at {position} on timeline {timeline}, before the end of the archive. "
            f"A download has failed, or a WAL segment is corrupt. If that happens again, take a base backup. See {CHECK_GUIDE}"
        )
    moment = datetime.fromtimestamp(found["milliseconds"] / 1000, UTC)
    if started - moment > AGE_MAX:
        raise Failure(f"the backup restores the catalog only as of {utc(moment)}, over 15 minutes ago. See {CHECK_GUIDE}")
    return f"The backup restores the catalog as of {utc(moment)}, with {found['versions']} current object versions."


def test_backup(release: Release, _: argparse.Namespace) -> int:
    started, name = datetime.now(UTC), f"{release.name}-test"
    live, reporter = release.get(CLUSTERS, release.require_cluster()), reporter_of(release)
    if not live:
        raise Failure(f"the Cluster {release.cluster} is gone. To see what its backup can restore, preview restore-catalog")
    source, stores = scratch_source(release, live, name)
    command = reporter["spec"]["template"]["spec"]["containers"][0]["command"]
    schema = next((word.partition("=")[2] for word in command if word.startswith("--schema=")), "cairn").replace('"', '""')
    statement = f"""
        SELECT json_build_object(
            'history', pg_read_file('pg_wal/' || left(pg_walfile_name(pg_current_wal_lsn()), 8) || '.history'),
            'milliseconds', (SELECT catalog_ms FROM "{schema}".clock),
            'versions', (SELECT count(*) FROM "{schema}".current_versions))
    """
    say(f"{release.title}.")
    with Lock(release, "test-backup").held() as lock:
        archive = inspect(release, reporter, "--question=own")
        if archive.get("problem") or archive["gap"]:
            problem = archive.get("problem") or f"{archive['url']} lacks the WAL segment {archive['gap']}, and has later ones"
            raise Failure(f"{problem}. See {CHECK_GUIDE}")
        say(f"Restoring the base backup of {utc(archive['base_backup'])} and its WAL into the temporary Cluster {name}.")
        # A killed run leaves its Cluster behind.
        delete_scratch(release, name, bool(stores))
        try:
            for resource in [*stores, scratch_cluster(release, live, name, source, archive["backup_id"])]:
                release.kubectl("create", "--filename=-", stdin=resource)
            result = check_recovery(archive, query_scratch(release, name, statement), started)
        finally:
            lock.renew()
            delete_scratch(release, name, bool(stores))
    say(result)
    return 0
