"""One page for a bucket: every session has the same tabs, and can do only what its own credential allows (K4, ADR 101)."""

import functools
import html
import json
import re
import secrets
import unittest
from pathlib import Path
from typing import Any

from harness import serve_http
from pages import ROOT, SANDBOX, BrowserTest, Gateway, Session, Webhook, admin_api, extended
from playwright.sync_api import expect

TOKEN = secrets.token_hex(32)
TABS = ["Objects", "Access", "Lifecycle", "Settings", "Activity"]
# The sections.
PATHS = ["", "/sizes", "/uploads", "/access", "/lifecycle", "/cors", "/website", "/notification", "/replication"]
PATHS += ["/settings", "/history", "/requests"]
DENY = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::BUCKET/hidden"}
# The forms that a tenant's administrator may submit, and what S3 then reports.
DELEGATED = {
    "settings/versioning": ({"status": "Enabled"}, "get_bucket_versioning", "Enabled"),
    "settings/encryption": ({"algorithm": "AES256", "block_sse_c": "on"}, "get_bucket_encryption", "SSE-C"),
    "settings/lock": ({"mode": "GOVERNANCE", "days": "3"}, "get_object_lock_configuration", "'Days': 3"),
    "lifecycle/add": ({"name": "old", "prefix": "tmp/", "Days": "9"}, "get_bucket_lifecycle_configuration", "tmp/"),
    "cors/add": ({"AllowedOrigin": "app.example.org", "AllowedMethod": "GET"}, "get_bucket_cors", "https://app.example.org"),
    "website/add": ({"index_document": "start.html"}, "get_bucket_website", "start.html"),
    "access/policy": ({"document": json.dumps({"Version": "2012-10-17", "Statement": [DENY]})}, "get_bucket_policy", "hidden"),
}
HOOK = {"name": "all", "prefix": "*", "destination": "hook", "Event": "s3:ObjectRemoved:*"}
REPLICA = {"name": "all", "prefix": "never/", "remote": "offsite", "bucket": "replica"}
CHANGES = DELEGATED | {
    "access/block": ({"BlockPublicAcls": "on"}, "get_public_access_block", "'BlockPublicAcls': True"),
    "access/ownership": ({"ownership": "ObjectWriter"}, "get_bucket_ownership_controls", "ObjectWriter"),
    "settings/logging": ({"target": "logs", "target_prefix": "s3/"}, "get_bucket_logging", "s3/"),
    "notification/add": (HOOK, "get_bucket_notification_configuration", "hook"),
    "replication/add": (REPLICA, "get_bucket_replication", "offsite"),
}

# The forms without a revision: each creates something, or names its whole change. Every other form needs one.
COMMANDS = re.compile(
    r"/sign-out|/admin/(sign-out|buckets|keys|tenants|(audit|jobs|keys|people|queues|trash)/\w+|buckets/(private|trash)"
    r"|tenants/delete|users/(create|delete|key|enable|disable|join|leave|attach|detach))"
    r"|.*/(open|close|access/(un)?publish|settings/(versioning|delete)|(cors|lifecycle|notification|replication)/add)"
)


@functools.cache
def gateway() -> Gateway:
    tokens, credentials = Path("bucket-tokens"), Path("bucket-remote.env")
    for path in [tokens, credentials]:
        path.touch(0o600)
    tokens.write_text(f"lead@team {TOKEN}\n")
    credentials.write_text(f"AWS_ACCESS_KEY_ID={ROOT['key']}\nAWS_SECRET_ACCESS_KEY={ROOT['secret']}\n")
    started = Gateway("one-page", "--console-listen=127.0.0.1:0", *admin_api(tokens))
    started.tenant("team", "logs")
    started.tenant("rival", "logs")
    started.versioned_bucket("replica")
    started.admin("remote", "create", "hook", f"--webhook=http://127.0.0.1:{serve_http(SANDBOX, Webhook)}", "--tenant=team")
    options = [f"--s3={started.endpoint}", f"--credentials={credentials}", "--allow=team=replica"]
    started.admin("remote", "create", "offsite", *options)
    return started


class Bucket:
    """A new bucket with one object."""

    def __init__(self, name: str, tenant: str = "team") -> None:
        self.name, self.tenant = name, tenant
        gateway().admin("bucket", "create", name, f"--tenant={tenant}")
        self.owner = gateway().key(f"--tenant={tenant}", "--whole-tenant")
        self.s3 = gateway().client(self.owner["key"], self.owner["secret"])
        self.s3.put_object(Bucket=name, Key="report.txt", Body=b"confidential")
        self.url, self.admin_url = f"/buckets/{name}", f"/admin/buckets/{tenant}/{name}"

    def reader(self) -> dict[str, str]:
        return gateway().key(f"--tenant={self.tenant}", f"--bucket={self.name}", "--read-only")

    def setting(self, operation: str) -> str:
        try:
            response = getattr(self.s3, operation)(Bucket=self.name)
        except self.s3.exceptions.ClientError as error:
            return str(error.response["Error"]["Code"])
        return str({name: value for name, value in response.items() if name != "ResponseMetadata"})

    def state(self) -> list[Any]:
        shown = gateway().admin("bucket", "show", self.name, f"--tenant={self.tenant}")
        return [shown, *(self.setting(operation) for _, operation, _ in CHANGES.values())]

    def submit(self, session: Session, url: str, action: str) -> int:
        """Submits a form to the address that its page has, so with its revision."""
        page = session.send(f"{url}/{action.split('/')[0]}").text
        found = re.search(rf'action="([^"]*/{action}\?revision=\w*)"', html.unescape(page))
        form = {name: value.replace("BUCKET", self.name) for name, value in CHANGES[action][0].items()}
        return session.send(found[1] if found else f"{url}/{action}", form).status


def declare(bucket: Bucket, spec: dict[str, Any]) -> None:
    metadata = {"name": bucket.name, "namespace": bucket.tenant}
    manifest = Path(f"{bucket.name}.yaml")
    manifest.write_text(
        json.dumps({"apiVersion": "apps.cozystack.io/v1alpha1", "kind": "Bucket", "metadata": metadata, "spec": spec})
    )
    gateway().admin("apply", "-f", str(manifest), "--apply")


def both(own: Session, other: Session, name: str) -> dict[str, str]:
    """The headers of a browser that has the session `other` too, whose page shows it as `name`."""
    cookies = f"{own.headers['cookie']}; {other.headers['cookie']}"
    return {"cookie": cookies, "x-cairn-other-proof": other.headers["x-cairn-proof"], "x-cairn-other-identity": name}


def tabs(page: str) -> list[str]:
    [menu] = re.findall(r'aria-label="Bucket">(.*?)</nav>', page, re.DOTALL)
    return re.findall(r">([A-Z][\w ]+)<", menu)


class Authority(unittest.TestCase):
    def test_every_session_has_the_same_tabs(self) -> None:
        bucket = Bucket("tabbed")
        for session, url, refused in [
            (gateway().administrator(), bucket.admin_url, []),
            (Session(gateway(), {"token": TOKEN}), bucket.admin_url, []),
            (Session(gateway(), bucket.reader()), bucket.url, ["/history", "/requests"]),
        ]:
            for path in PATHS:
                page = session.send(url + path)
                self.assertEqual((403 if path in refused else 200, TABS), (page.status, tabs(page.text)), url + path)
                self.assertRegex(html.unescape(page.text), f'href="{url}{path}" aria-current="page"')
                self.assertEqual(path in refused, "Only an administrator can see this tab" in page.text)

    def test_a_store_administrator_and_a_key_change_every_setting_alike(self) -> None:
        first, second = Bucket("by-administrator"), Bucket("by-key")
        for bucket, session, url in [
            (first, gateway().administrator(), first.admin_url),
            (second, Session(gateway(), second.owner), second.url),
        ]:
            for action, (_, operation, expected) in CHANGES.items():
                with self.subTest(url=url, action=action):
                    self.assertNotIn(expected, bucket.setting(operation))
                    self.assertEqual(200, bucket.submit(session, url, action))
                    self.assertIn(expected, bucket.setting(operation))
        gateway().wait_for_log("console:uid .*setBucketConfig.*by-administrator")

    def test_every_form_refuses_an_outdated_or_missing_revision_unless_it_is_a_command(self) -> None:
        bucket, administrator = Bucket("outdated"), gateway().administrator()
        self.assertEqual({200}, {bucket.submit(administrator, bucket.admin_url, action) for action in CHANGES})
        statement = {"Effect": "Deny", "Action": "s3:GetObject", "Resource": "*"}
        fields = {"document": json.dumps({"Version": "2012-10-17", "Statement": [statement]}), "other": "new"}
        fields["ownership"] = "BucketOwnerEnforced"
        for kind in ["users", "groups", "policies"]:
            body = {"document": fields["document"]} if kind == "policies" else {"inline": {"old": fields["document"]}}
            gateway().post(f"/v1/iam/{kind}?tenant=team", {"name": "outdated", **body})
        menu = set(re.findall(r'href="(/admin/[a-z/]+)"', administrator.send("/admin/usage").text))
        pages = [(administrator, f"{path}?tenant=team") for path in menu | {"/admin/usage/limits", "/admin/people"}]
        pages += [
            (administrator, f"/admin/users/show?tenant=team&name=outdated&kind={kind}")
            for kind in ["users", "groups", "policies"]
        ]
        for session, url in [(administrator, bucket.admin_url), (Session(gateway(), bucket.owner), bucket.url)]:
            pages += [(session, f"{url}{path}?edit=0") for path in PATHS[3:]]
        before, checked = bucket.state(), set()
        for session, page in pages:
            text = session.send(page).text
            for action in map(html.unescape, re.findall(r'<form [^>]*method="post" action="([^"]*)"', text)):
                path = action.split("?")[0]
                if COMMANDS.fullmatch(path) or (session is not administrator and path.startswith("/admin")):
                    continue
                with self.subTest(action):
                    self.assertRegex(action, r"revision=\w{32}")
                    for revision in ["revision=" + "0" * 32, ""]:
                        self.assertEqual(409, session.send(re.sub(r"revision=\w+", revision, action), fields).status)
                checked.add("/".join(path.split("/")[-2:]))
        self.assertLessEqual({"website/add", "cors/edit", "access/block", "tenants/quota", "users/add-inline"}, checked)
        self.assertEqual(before, bucket.state())
        taken = administrator.send("/admin/users/add-inline?tenant=team&name=outdated", fields | {"other": "old"})
        self.assertIn("already has an inline policy", taken.text)

    def test_a_form_refuses_input_that_it_would_ignore(self) -> None:
        bucket = Bucket("ignored")
        session = Session(gateway(), bucket.owner)
        page = session.send(f"{bucket.url}/settings").text
        for action, field in [("lock", "days"), ("encryption", "kms_key"), ("logging", "target_prefix")]:
            [url] = re.findall(rf'action="([^"]*/settings/{action}[^"]*)"', html.unescape(page))
            self.assertIn("or clear the", session.send(url, {field: "30"}).text, action)

    def test_a_new_key_of_a_suspended_tenant_is_not_said_to_work(self) -> None:
        gateway().tenant("idle")
        gateway().admin("tenant", "suspend", "idle")
        created = gateway().administrator().send("/admin/keys?tenant=idle", {"buckets": "*", "access": "read"})
        self.assertIn("does not work while the tenant idle is suspended", created.text)

    def test_deleting_a_root_key_says_how_to_get_another(self) -> None:
        self.assertRegex(gateway().administrator().send("/admin/keys").text, "It is a root key.*key create.*--root")

    def test_the_pages_say_what_stays_public(self) -> None:
        bucket, administrator = Bucket("overlapping"), gateway().administrator()
        owner = Session(gateway(), bucket.owner)

        def page(tab: str) -> str:
            return administrator.send(f"{bucket.admin_url}/{tab}").text

        for prefix in ["img/", "img/sub/"]:
            owner.send(f"{bucket.url}/access/publish", {"prefix": prefix})
        self.assertEqual(["stop working", "stay public"], re.findall(r"this prefix will (\w+ \w+)", page("access")))
        self.assertNotIn("makes this bucket public", page("access"))
        bucket.submit(administrator, bucket.admin_url, "website/add")
        self.assertIn("The index document is private", page("website"))
        allow = DENY | {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": "arn:aws:s3:::overlapping/*"}
        bucket.s3.put_bucket_policy(Bucket=bucket.name, Policy=json.dumps({"Version": "2012-10-17", "Statement": [allow]}))
        administrator.send(f"{bucket.admin_url}/access/publish", {"prefix": "img/"})
        self.assertIn("makes this bucket public, in addition", page("access"))
        self.assertNotIn("The index document is private", page("website"))
        self.assertRegex(page("access"), "Block Public Access is turned on.*are removed.*website configuration is deleted")
        administrator.send("/admin/buckets/private", {"tenant": bucket.tenant, "id": bucket.name})
        self.assertIn("would make this bucket public", page("access"))

    def test_an_administrator_unpublishes_what_a_key_has_published(self) -> None:
        bucket, administrator = Bucket("published"), gateway().administrator()
        self.assertEqual(200, Session(gateway(), bucket.owner).send(f"{bucket.url}/access/publish", {"prefix": "a/"}).status)
        self.assertEqual(200, administrator.send(f"{bucket.admin_url}/access/publish", {"prefix": "b/"}).status)
        forms = re.findall(r'action="([^"]*unpublish[^"]*)"', administrator.send(f"{bucket.admin_url}/access").text)
        self.assertEqual([200, 200], [administrator.send(html.unescape(form), {}).status for form in forms])
        self.assertFalse(bucket.state()[0]["public"])

    def test_a_tenant_administrator_changes_what_is_delegated_and_is_told_of_the_rest(self) -> None:
        bucket, session = Bucket("delegated"), Session(gateway(), {"token": TOKEN})
        for action, (_, operation, expected) in CHANGES.items():
            self.assertEqual(200 if action in DELEGATED else 403, bucket.submit(session, bucket.admin_url, action), action)
            self.assertEqual(action in DELEGATED, expected in bucket.setting(operation), action)
        needs = {path: re.findall(r"<code>s3:(\w+)", session.send(bucket.admin_url + path).text) for path in PATHS[3:10]}
        expected = ["PutBucketPublicAccessBlock", "PutBucketOwnershipControls", "PutBucketNotification"]
        expected += ["PutReplicationConfiguration", "PutBucketLogging"]
        self.assertEqual(expected, [action for actions in needs.values() for action in actions])
        for advice in ["Only a store administrator can change this", "To empty it, open the bucket for writing"]:
            self.assertIn(advice, session.send(f"{bucket.admin_url}/settings").text)

    def test_an_administrator_gets_no_object_without_a_key(self) -> None:
        bucket, elsewhere = Bucket("sealed"), Session(gateway(), ROOT)
        selection = {"key": "report.txt", "object": "report.txt", "search": "report", "prefix": "rep", "lifetime": "1h"}
        for session in [gateway().administrator(), Session(gateway(), {"token": TOKEN})]:
            # A key of another tenant adds nothing.
            for headers in [{}, both(session, elsewhere, ROOT["key"])]:
                for path in [*PATHS, "/object", "/content", "/zip"]:
                    page = session.send(f"{bucket.admin_url}{path}?key=report.txt&object=report.txt", None, headers)
                    self.assertNotRegex(page.text, "confidential|<bdi>report", path)
                for step in ["search", "bulk/zip", "bulk/delete", "object/share", "object/delete", "upload", "upload/check"]:
                    self.assertEqual(403, session.send(f"{bucket.admin_url}/{step}", selection, headers).status, step)
                self.assertEqual("", json.loads(session.send(f"{bucket.admin_url}/prefix", selection, headers).text)["matches"])
        self.assertEqual("confidential", Session(gateway(), bucket.owner).send(f"{bucket.url}/content?key=report.txt").text)

    def test_a_tenant_administrator_reaches_no_bucket_of_another_tenant(self) -> None:
        foreign, namesake = Bucket("guarded", "rival"), Bucket("guarded")
        administrator, credentials = Session(gateway(), {"token": TOKEN}), foreign.reader()
        reader, before = Session(gateway(), credentials), [foreign.state(), namesake.state()]
        for path in PATHS:
            page = administrator.send(foreign.admin_url + path)
            self.assertEqual((403, False), (page.status, 'aria-label="Bucket"' in page.text), path)
        # Nor does a key that only reads that bucket make the administrator's session apply to it, at either address.
        for session, url, headers in [
            (administrator, foreign.admin_url, {}),
            (administrator, foreign.admin_url, both(administrator, reader, credentials["key"])),
            (reader, foreign.url, both(reader, administrator, "lead@team")),
        ]:
            self.assertEqual(403, session.send(f"{url}/history", None, headers).status)
            for action in [*CHANGES, "access/publish", "open", "open?access=write", "lifecycle/add/preview"]:
                form = CHANGES[action][0] if action in CHANGES else {"prefix": "*"}
                self.assertIn(session.send(f"{url}/{action}", form, headers).status, [403, 409], action)
        self.assertEqual(before, [foreign.state(), namesake.state()])

    def test_a_read_only_key_changes_nothing(self) -> None:
        bucket = Bucket("untouched")
        session, before = Session(gateway(), bucket.reader()), bucket.state()
        for action in CHANGES:
            self.assertEqual(403, bucket.submit(session, bucket.url, action), action)
        for action in ["access/publish", "access/publish?in=list", "settings/delete", "open", "open?access=write"]:
            self.assertEqual(403, session.send(f"{bucket.url}/{action}", {"prefix": "*"}).status, action)
        self.assertEqual(before, bucket.state())

    def test_a_change_uses_the_other_session_only_with_its_proof_and_name(self) -> None:
        bucket, administrator = Bucket("joined"), Session(gateway(), {"token": TOKEN})
        reader, url = Session(gateway(), bucket.reader()), f"{bucket.url}/settings/versioning?status=Enabled"
        headers = both(reader, administrator, "lead@team")
        for wrong in [{"x-cairn-other-proof": reader.headers["x-cairn-proof"]}, {"x-cairn-other-identity": "earlier@team"}]:
            self.assertEqual(403, reader.send(url, {}, headers | wrong).status, wrong)
        self.assertEqual(200, reader.send(url, {}, headers).status)
        gateway().wait_for_log("console:lead@team.*setVersioning.*joined")
        # The key does for a tenant's administrator what the admin API does not.
        headers = both(administrator, Session(gateway(), bucket.owner), bucket.owner["key"])
        self.assertEqual(200, administrator.send(f"{bucket.admin_url}/notification/add", HOOK, headers).status)
        administrator.send("/admin/sign-out", {})
        self.assertEqual(403, reader.send(f"{bucket.url}/history", None, both(reader, administrator, "lead@team")).status)

    def test_only_an_administrator_sees_the_keys_of_a_bucket(self) -> None:
        bucket, namesake = Bucket("keyed"), Bucket("keyed", "rival")
        own, unrelated = bucket.reader(), gateway().key("--tenant=team", "--bucket=logs")
        ids = [key["key"] for key in [own, bucket.owner, unrelated, namesake.reader(), namesake.owner]]
        for session, url, shown in [
            (gateway().administrator(), bucket.admin_url, ids[:2]),
            (Session(gateway(), {"token": TOKEN}), bucket.admin_url, ids[:2]),
            (Session(gateway(), bucket.owner), bucket.url, []),
        ]:
            found = re.findall(r'class="key-id" title="(\w+)"', session.send(f"{url}/access").text)
            self.assertEqual(shown, [key for key in found if key in ids])

    def test_a_bucket_says_what_manages_it(self) -> None:
        manual, operated, session = Bucket("manual"), Bucket("operated"), Session(gateway(), {"token": TOKEN})
        gateway().operator_key("team", "operated")
        declared = Bucket("declared")
        declare(declared, {})
        for bucket, expected in [(manual, []), (operated, ["The operator"]), (declared, ["A manifest"])]:
            for path in PATHS[3:10]:
                page = session.send(bucket.admin_url + path).text
                self.assertEqual(expected, re.findall(r">([\w ]+) manages this bucket", page), bucket.name + path)
        for key, is_told in [(declared.owner, True), (manual.reader(), False)]:
            self.assertEqual(is_told, "A manifest manages" in Session(gateway(), key).send(f"{declared.url}/access").text)

    def test_a_temporary_key_writes_beside_a_key_that_cannot_see_the_bucket(self) -> None:
        bucket, administrator = Bucket("beside"), Session(gateway(), {"token": TOKEN})
        bucket.s3.put_bucket_versioning(Bucket="beside", VersioningConfiguration={"Status": "Enabled"})
        key = gateway().key("--tenant=team", "--bucket=logs")
        session, delete = Session(gateway(), key), f"{bucket.url}/object/delete?key=report.txt"
        headers = both(session, administrator, "lead@team")
        self.assertEqual(200, session.send(f"{bucket.url}/open", {"access": "write"}, headers).status)
        self.assertIn('data-versioning="enabled"', session.send(bucket.url, None, headers).text)
        self.assertEqual(403, session.send(delete, {}, headers | {"x-cairn-other-proof": "planted"}).status)
        headers["x-cairn-versioning"] = "enabled"
        self.assertEqual(200, session.send(delete, {}, headers).status)
        bucket.s3.put_bucket_versioning(Bucket="beside", VersioningConfiguration={"Status": "Suspended"})
        self.assertEqual(409, session.send(delete, {}, headers).status)

    def test_the_history_opens_with_the_latest_entries(self) -> None:
        first, second = Bucket("earlier", "rival"), Bucket("later", "rival")
        for bucket in [first, second]:
            bucket.s3.delete_object(Bucket=bucket.name, Key="report.txt")
        session = gateway().administrator()
        page = session.send("/admin/history?tenant=rival").text
        self.assertEqual(["later", "earlier"], re.findall(r">(\w+)</a>(?:/|&#x2f;)<bdi>report.txt", page))
        self.assertIn("<bdi>report.txt", session.send(f"{first.admin_url}/history").text)
        self.assertNotIn("earlier", Session(gateway(), {"token": TOKEN}).send("/admin/history").text.split("<main")[1])


class Tabs(BrowserTest):
    @property
    def gateway(self) -> Gateway:
        return gateway()

    def sign_in_with_token(self) -> None:
        self.page.goto("/admin/sign-in")
        self.fill({"Or use an admin token": TOKEN})
        with self.page.expect_navigation():
            self.page.keyboard.press("Enter")

    def test_a_customer_s_administrator_uploads_after_one_sign_in(self) -> None:
        gateway().admin("tenant", "create", "customer")
        bucket = Bucket("invoices", "customer")
        declare(bucket, {"locking": True, "public": {"prefixes": ["logos/"]}})
        self.sign_in_as_administrator("customer")
        expect(self.row("invoices")).to_contain_text("Object Lock")
        self.check_page("customer-buckets")
        self.follow("invoices")
        self.check_page("customer-closed")
        self.save("Open read-only")
        expect(self.button("Upload files")).to_be_disabled()
        self.check_page("customer-read-only")
        self.save("Open for writing")
        self.upload("march.txt", b"paid")
        self.sees("1 uploaded")
        self.select("march.txt")
        self.click("Copy")
        self.fill({"Destination folder": "archive/"})
        self.apply("Copy", "invoices/archive/", "B) copied")
        self.save("Close")
        self.assertEqual(b"paid", bucket.s3.get_object(Bucket="invoices", Key="archive/march.txt")["Body"].read())
        self.check_page("customer-writable")

        self.open_tab("Access")
        self.sees("A manifest manages this bucket")
        self.check_page("customer-access")
        for page in [f"{bucket.admin_url}/access", "/admin/keys"]:
            self.page.goto(page)
            for width in [375, 1280]:
                self.page.set_viewport_size({"width": width, "height": 760})
                key = self.page.locator(".key-id", has_text=bucket.owner["key"])
                self.assertTrue(key.evaluate("key => key.offsetHeight < 25 && key.scrollWidth <= key.clientWidth"), (page, width))
        self.page.goto(bucket.admin_url)
        self.open_tab("Settings", "CORS")
        self.check_page("customer-cors")
        self.page.set_viewport_size({"width": 375, "height": 760})
        for name in TABS:
            expect(self.page.get_by_role("navigation", name="Bucket").get_by_role("link", name=name)).to_be_in_viewport(ratio=1)

        self.page.context.clear_cookies()
        self.sign_in("/", bucket.owner)
        self.click("Menu")
        self.sees("Ask the store's administrator for a link")
        self.assertNotIn("cairn admin console", self.page.content())

    def test_signing_in_as_both_joins_the_sessions(self) -> None:
        bucket = Bucket("shared")
        self.sign_in_as_administrator()
        self.page.goto(bucket.admin_url)
        self.sees("Open this bucket to work with its objects")
        self.page.goto(f"/sign-in?next={bucket.admin_url}")
        self.fill({"Access key ID": bucket.owner["key"], "Secret access key": bucket.owner["secret"]})
        self.save("Sign in")
        self.assertEqual((True, ["report.txt"]), (self.page.url.endswith(bucket.admin_url), self.names()))
        self.upload("both.txt", b"both")
        self.sees("1 uploaded")
        self.check_page("bucket-both-objects")

        self.page.goto(f"{bucket.url}/settings")
        self.fill({"Size": "2 GiB"})
        self.save("Save quota")
        expect(self.page.locator("#bucket")).to_contain_text("2 objects · 16 B of 2.00 GiB")
        expect(self.page.locator("main :is(button, fieldset):disabled:visible")).to_have_count(0)
        self.check_page("bucket-both-settings")
        self.save("Sign out administrator")
        self.page.goto(f"{bucket.url}/settings")
        expect(self.button("Save quota")).to_be_disabled()

    @extended
    def test_each_session_sees_what_it_may_not_do(self) -> None:
        bucket = Bucket("assets")
        days = [("everything", "", 30), ("audit", "audit/", 365)]
        rules = [{"ID": name, "Status": "Enabled", "Filter": {"Prefix": at}, "Expiration": {"Days": n}} for name, at, n in days]
        bucket.s3.put_bucket_lifecycle_configuration(Bucket="assets", LifecycleConfiguration={"Rules": rules})
        self.sign_in(bucket.url, bucket.reader())
        expect(self.button("Upload files")).to_be_disabled()
        self.sees("Your key cannot upload here: it lacks s3:PutObject")
        self.check_page("bucket-reader-objects")
        self.open_tab("Lifecycle")
        expect(self.page.locator("tbody s")).to_have_text(["Expire objects after 365 days"])
        expect(self.page.get_by_text("is overridden by")).to_have_count(1)
        self.check_page("bucket-reader-lifecycle")
        for tab in ["Settings", "Access", "Activity"]:
            self.open_tab(tab)
            expect(self.page.locator("main button:enabled:visible")).to_have_count(0)
            self.check_page(f"bucket-reader-{tab.lower()}")
        self.save("Sign out")

        self.sign_in_with_token()
        self.page.goto(f"{bucket.admin_url}/replication")
        expect(self.button("Add rule")).to_be_disabled()
        self.sees("you need an access key with s3:PutReplicationConfiguration")
        self.check_page("bucket-tenant-replication")
        self.save("Sign out")

        self.sign_in_as_administrator()
        self.page.goto(bucket.admin_url)
        for tab in ["Access", "Settings", "Activity"]:
            self.open_tab(tab)
            self.check_page(f"bucket-administrator-{tab.lower()}")
        self.page.goto("/admin/history?tenant=team")
        self.check_page("latest-history")
