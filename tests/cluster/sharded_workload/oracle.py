"""A record of the requests that the store has acknowledged, and the states that they allow.

An acknowledged change leaves one possible state. A change that has failed may have happened, so it adds a possible state.
"""

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

# The places of a bucket that has no name. Neither is a valid bucket name.
TRASH, GONE = "(trash)", "(gone)"
# The digest of each object in a bucket.
Contents = Mapping[str, str]


def digest(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()[:16]


@dataclass
class Bucket:
    """One bucket from its creation to its deletion. Its keys start with `prefix`, which identifies it under any name."""

    prefix: str
    database: int
    # The names that it may have, or `TRASH` or `GONE`.
    places: set[str] = field(default_factory=lambda: {GONE})
    # The digests that each key may have. None stands for no object.
    objects: dict[str, set[str | None]] = field(default_factory=dict)
    trash_id: str = ""

    @property
    def name(self) -> str | None:
        """Its name, if that is certain."""
        return next(iter(self.places)) if len(self.places) == 1 and not self.places & {TRASH, GONE} else None

    def possible(self, key: str) -> set[str | None]:
        return self.objects.get(key, {None})

    def record_object(self, key: str, value: str | None, is_acknowledged: bool) -> None:
        self.objects[key] = {value} if is_acknowledged else self.possible(key) | {value}

    def record_place(self, place: str, is_acknowledged: bool) -> None:
        self.places = {place} if is_acknowledged else self.places | {place}

    def homes(self, found: Mapping[str, Contents]) -> list[str]:
        """The names under which the store has its objects."""
        return [name for name, contents in found.items() if any(key.startswith(self.prefix) for key in contents)]


def apply_restore(buckets: Iterable[Bucket], database: int, backup: Mapping[str, Bucket]) -> None:
    """Undoes what the restore of a database undoes. `backup` has each bucket at the time of the dump, by its prefix."""
    for bucket in buckets:
        earlier = backup.get(bucket.prefix, Bucket(bucket.prefix, bucket.database))
        if bucket.database == database:
            bucket.objects = earlier.objects
        if bucket.database == database and (database == 0 or bucket.prefix not in backup):
            bucket.places = earlier.places
        elif bucket.database == 1:
            # Its name and its contents are from different times. If they disagree, either place is right, and so is the list
            # of the buckets without a name. The same list has a bucket whose name belonged to another one at the dump.
            places = bucket.places | (earlier.places if bucket.prefix in backup else set())
            is_taken = any(bucket.name in other.places for other in backup.values() if other.prefix != bucket.prefix)
            bucket.places = places | {TRASH} if len(places) > 1 or is_taken else places


def violations(buckets: Iterable[Bucket], found: Mapping[str, Contents], from_trash: set[str]) -> list[str]:
    """Compares the record with all buckets of the store. Those in `from_trash` were in the trash before they got a name."""
    wrong, known = [], set()
    for bucket in buckets:
        homes = bucket.homes(found)
        known.update(homes)
        contents = found[homes[0]] if homes else {}
        if len(homes) > 1 or (homes and (TRASH if homes[0] in from_trash else homes[0]) not in bucket.places):
            wrong.append(f"the objects {bucket.prefix} are in {homes}, and may be in {bucket.places}")
        if bucket.name and bucket.name not in found:
            wrong.append(f"the bucket {bucket.name} is missing")
        for key in sorted({*bucket.objects, *contents}):
            if contents.get(key) not in bucket.possible(key):
                wrong.append(f"{key} of {bucket.places} holds {contents.get(key)}, and may hold {bucket.possible(key)}")
    return wrong + [f"{name} has deleted objects: {[*found[name]]}" for name in found if found[name] and name not in known]
