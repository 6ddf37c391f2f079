"""Stores in which a released Cairn has set zones aside. tests/fixtures/README.md says how to run this file."""

import time
from pathlib import Path

from gateway.disk_faults.embedded import ENCRYPTED, MIB, SMALL, Faults, Store, content, records
from harness import ZONES, eventually

FIXTURES = Path(__file__).parents[2] / "fixtures/retired-zones"
SIZES = {
    "three": {"plain-0": 9 * MIB, "encrypted-0": 70_000, "parts": 5 * MIB + SMALL, "encrypted-parts": SMALL},
    "two": {"plain-0": 9 * MIB, "encrypted-0": MIB, "parts": 6 * MIB},
    "diverged": {"shared-0": SMALL, "lost-plain-0": SMALL, "lost-encrypted-0": SMALL},
}


def thaw(store: Store, name: str) -> Store:
    store.machine.output(f"tar --extract --no-same-owner --file {FIXTURES}/{name}.tar.xz --directory {store.disks}")
    store.objects = {key: content(store.name + key, size) for key, size in SIZES[name].items()}
    return store


class Freeze(Faults):
    undo_period = None

    def fill(self, name: str) -> Store:
        store = Store(self).start(grace="10s")
        for key, size in SIZES[name].items():
            options = ENCRYPTED if key.startswith("encrypted") else {}
            if key.endswith("parts"):
                store.put_parts(key, size, **options)
            else:
                store.put(key.removesuffix("-0"), size=size, **options)
        return store

    def freeze(self, store: Store, name: str, zones: list[str]) -> None:
        store.put_last_and_crash()
        store.zero_last_record_header(*zones)
        store.start(grace="10s").wait_for_incarnations(*(1 + (zone in zones) for zone in ZONES))
        store.delete("last-0")
        # Lets repair and the garbage collector do what they would do before an upgrade.
        time.sleep(30)
        self.assertEqual(store.unreadable(), list(SIZES[name]))
        store.stop()
        self.archive(store, name)

    def archive(self, store: Store, name: str) -> None:
        self.output(f"mkdir -p {FIXTURES}; find {store.disks} -type f -size +1M -exec fallocate --dig-holes {{}} ';'")
        archive = f"--sparse --owner=0 --group=0 --file {FIXTURES}/{name}.tar.xz"
        self.output(f"tar --create --xz {archive} --directory {store.disks} {' '.join(ZONES)}", XZ_OPT="-9")

    def test_three_retired_zones(self) -> None:
        self.freeze(self.fill("three"), "three", ZONES)

    def test_two_retired_zones_with_erasure_coded_data(self) -> None:
        store = self.fill("two")
        store.erasure_code("STANDARD")
        store.wait_for_conversions(4)

        def has_only_shards() -> bool:
            counts = [zone["chunks"]["bytes"] for zone in store.gateway.admin("zone status")["zones"]]
            return max(counts) < sum(SIZES["two"].values()) * 0.62

        eventually("the replaced copies are deleted", has_only_shards)
        self.freeze(store, "two", ZONES[:2])

    def test_a_diverged_history_with_the_same_ids(self) -> None:
        store = Store(self).start()
        store.put("shared", size=SMALL, **ENCRYPTED)
        store.wait()
        store.stop()
        clone = store.copy("clone")
        for history in [store, clone]:
            history.start().put("lost-plain", size=SMALL)
            history.put("lost-encrypted", size=SMALL, **ENCRYPTED)
            history.wait()
            history.stop()
        for zone, path in store.zones.items():
            # The highest chunk IDs, because compaction may have written an older chunk last.
            own, other = (sorted(records(each), key=lambda record: record.chunk)[-2:] for each in (path, clone.zones[zone]))
            self.assertEqual(*({(record.chunk, record.length) for record in found} for found in (own, other)))
            for record in own:
                record.overwrite(4096, bytes(512))
            clone.zones[zone].rename(path / "diverged-1-0")
        self.archive(store, "diverged")
