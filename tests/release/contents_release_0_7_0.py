"""Adds what release 0.7.0 stores in format 5 to the store that contents_release_0_6_0.py has filled.

Usage: contents_release_0_7_0.py before-restart|after-restart

That release records the catalog's origin, the period of each bucket in the trash and an audit of contents without a request.
"""

import sys
from typing import Any

from clients import admin
from contents import KIB, put
from contents_release_0_6_0 import apply, manifest

LOGO_BYTES = 20 * KIB
# Everything that a declaration can grant: public access, a user's writing and an expiry.
ASSETS = {"public": {"prefixes": ["images/"]}, "users": {"editor": {}}, "lifecycle": [{"prefix": "logs/", "expireDays": 36500}]}


def assets_manifest(spec: dict[str, Any]) -> str:
    return manifest("assets", spec, "assets-editor-credentials", "editor")


def write_declarations() -> None:
    """The bucket `dropped` is deleted, so only the record of its declaration remains (K6)."""
    for text in (assets_manifest(ASSETS), manifest("dropped", {}, "dropped-credentials", "dropped")):
        if (result := apply(text, "--apply")).returncode != 0:
            raise AssertionError(result.stdout)
    put("assets", "images/logo", LOGO_BYTES, "editor")
    admin("DELETE", "/v1/buckets/dropped?tenant=declared")


STAGES = {"before-restart": (write_declarations,), "after-restart": ()}

if __name__ == "__main__":
    for write in STAGES[sys.argv[1]]:
        write()
