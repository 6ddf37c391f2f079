"""The declarations that contents_release_0_7_0.py has applied still take effect, and a narrower one withdraws their grants."""

from clients import admin, admin_request, s3
from contents import body, put
from contents_release_0_6_0 import apply
from contents_release_0_7_0 import ASSETS, LOGO_BYTES, assets_manifest
from test_store import StoreTest, read


def public_prefixes() -> list[str]:
    return admin("GET", "/v1/buckets/assets/public-prefixes?tenant=declared")["prefixes"]


def has_lifecycle_rules() -> bool:
    return "document" in admin("GET", "/v1/buckets/assets/config/lifecycle?tenant=declared")


class Declarations(StoreTest):
    def test_a_narrower_manifest_withdraws_what_the_released_binary_has_applied(self) -> None:
        result = apply(assets_manifest(ASSETS), "--exit-code")
        self.assertEqual(0, result.returncode, result.stdout)
        self.assertEqual((["images/"], True), (public_prefixes(), has_lifecycle_rules()))
        put("assets", "images/banner", 10, "editor")

        result = apply(assets_manifest({"users": {"editor": {"readonly": True}}}), "--apply")
        self.assertEqual(0, result.returncode, result.stdout)
        self.assertEqual(([], False), (public_prefixes(), has_lifecycle_rules()))
        self.assert_refused("AccessDenied", s3("editor").delete_object, Bucket="assets", Key="images/logo")
        self.assertTrue(body("images/logo", LOGO_BYTES) == read("assets", "images/logo", "editor"))

    def test_k6_the_store_remembers_a_declared_bucket_that_was_deleted(self) -> None:
        self.assertEqual(404, admin_request("GET", "/v1/buckets/dropped?tenant=declared")[0])
        self.assertEqual([""], admin("GET", "/v1/declared-buckets/dropped?tenant=declared")["users"])
