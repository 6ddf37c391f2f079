"""Recovers a release of this chart with `mode: clusters`. It needs Python 3.15 or later, kubectl and Helm.

See docs/operations/recover-kubernetes.md.
"""

import argparse
import re
import signal
import sys
from datetime import UTC, datetime

import backups
import disks
import restore
from kube import Failure, Release

INTERRUPTED = 130


def time_in_the_past(text: str) -> str:
    try:
        if not re.fullmatch(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d:\d\d)", text):
            raise ValueError
        is_past = datetime.fromisoformat(text) < datetime.now(UTC)
    except ValueError:
        raise argparse.ArgumentTypeError(f"{text!r} is not a time with an offset, such as 2026-05-04T13:30:00Z") from None
    if not is_past:
        raise argparse.ArgumentTypeError(f"{text} is in the future. To restore the latest state, omit --time")
    return text


def cluster_name(text: str) -> str:
    if not re.fullmatch(r"[a-z]([a-z0-9-]{0,48}[a-z0-9])?", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a Cluster's name. Use up to 50 lower-case letters, digits and hyphens")
    return text


def label(text: str) -> str:
    if not re.fullmatch(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,61}[A-Za-z0-9])?", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not the value of a label, such as eu-central-1a")
    return text


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="recover", description=__doc__, allow_abbrev=False)
    parser.add_argument("--namespace", "-n", required=True, help="the release's namespace")
    parser.add_argument("--release", default="cairn", help="the release's name (default: cairn)")
    parser.add_argument("--context", help="the kubeconfig context (default: the current one)")
    commands = parser.add_subparsers(dest="command", required=True)

    def add(name: str, summary: str) -> argparse.ArgumentParser:
        return commands.add_parser(name, help=summary, description=summary, allow_abbrev=False)

    disk = add("replace-disk", "Give failed SeaweedFS servers of one zone, or a failed PostgreSQL instance, empty volumes")
    disk.add_argument("pods", nargs="+", metavar="POD", type=lambda name: name.removeprefix("pod/"))
    zone = add("replace-zone", "Rebuild a zone and its PostgreSQL instance after the loss of their datacentre")
    zone.add_argument("zone")
    zone.add_argument("--topology-zone", type=label, metavar="LABEL", help="the new nodes' topology.kubernetes.io/zone")
    for command in (disk, zone):
        command.add_argument("--delete-volumes", action="store_true", help="do not set the old PersistentVolumes to Retain")
    catalog = add("restore-catalog", "Replace the catalog with its backup, or continue an interrupted restore")
    catalog.add_argument("--time", type=time_in_the_past, help="such as 2026-05-04T13:30:00Z (default: the latest state)")
    catalog.add_argument("--from", dest="source", type=cluster_name, metavar="CLUSTER", help="default: the Cluster in use")
    catalog.add_argument("--name", type=cluster_name, metavar="CLUSTER", help="the new Cluster (default: an unused name)")
    catalog.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a further value for Helm")
    catalog.add_argument("--stop-store", action="store_true", help="proceed although PostgreSQL instances are ready")
    catalog.add_argument("--again", action="store_true", help="abandon the unfinished restore, and start another")
    catalog.add_argument("--accept-incomplete-restore", action="store_true", help="serve a catalog that lacks archived WAL")
    for command in (disk, zone, catalog):
        command.add_argument("--apply", action="store_true", help="make the change; without it, the command is a preview")
    add("test-backup", "Restore the catalog's latest backup into a temporary Cluster, check it and delete it")
    return parser.parse_args()


def main() -> int:
    options = parse()
    for number in (signal.SIGTERM, signal.SIGHUP):
        if signal.getsignal(number) != signal.SIG_IGN:
            signal.signal(number, signal.default_int_handler)
    commands = {
        "replace-disk": disks.replace_disk,
        "replace-zone": disks.replace_zone,
        "restore-catalog": restore.restore_catalog,
        "test-backup": backups.test_backup,
    }
    try:
        return commands[options.command](Release(options.release, options.namespace, options.context), options)
    except Failure as failure:
        print(f"recover: {failure}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        without = " without --again" if getattr(options, "again", False) else ""
        print(f"recover: interrupted. To continue, repeat the command{without}.", file=sys.stderr)
        return INTERRUPTED


if __name__ == "__main__":
    sys.exit(main())
