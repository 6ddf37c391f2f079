"""The upgrade of a format 1 store makes nothing public and widens no key."""

from clients import ANONYMOUS, admin, s3
from contents import put
from contents_format_2 import SSE_S3, policy
from test_store import StoreTest, read

PUBLIC = policy("Allow", "s3:*", "objects/*", Principal="*")


class Format1(StoreTest):
    def test_nothing_is_public(self) -> None:
        for tenant in ("default", "acme"):
            for bucket in admin("GET", f"/v1/buckets?tenant={tenant}")["items"]:
                self.assert_refused("AccessDenied", s3(ANONYMOUS).list_objects_v2, Bucket=bucket["alias"])
                self.assert_refused("AccessDenied", read, bucket["alias"], "inline", ANONYMOUS)
        self.assert_refused("AccessDenied", s3().put_bucket_policy, Bucket="objects", Policy=PUBLIC)

    def test_acls_stay_disabled_until_the_ownership_is_set(self) -> None:
        s3().delete_public_access_block(Bucket="versions")
        self.assert_refused("AccessControlListNotSupported", put, "versions", "shared", 10, ACL="public-read")
        s3().put_bucket_ownership_controls(Bucket="versions", OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
        put("versions", "shared", 10, ACL="public-read", **SSE_S3)
        self.assertEqual(read("versions", "shared"), read("versions", "shared", ANONYMOUS))
        self.assert_refused("AccessDenied", read, "versions", "document", ANONYMOUS)

    def test_only_keys_that_administer_a_bucket_gain_the_new_actions(self) -> None:
        for operation in ("policy", "website", "lifecycle", "encryption"):
            for key in ("reader", "writer"):
                self.assert_refused("AccessDenied", getattr(s3(key), f"delete_bucket_{operation}"), Bucket="objects")
            getattr(s3("acme"), f"delete_bucket_{operation}")(Bucket="objects")
        self.assert_refused("AccessDenied", put, "objects", "by-reader", 10, "reader")
