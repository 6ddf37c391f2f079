"""A tenant administrator's token in the admin API and the console (K4), and the store administrator's pages about tenants."""

import csv
import functools
import http.client
import json
import re
import secrets
import ssl
import subprocess
from collections import defaultdict
from datetime import UTC, datetime, timedelta
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from harness import BINARY, eventually, serve_http
from pages import CA, ROOT, SANDBOX, BrowserTest, Gateway, Session, admin_api, clock, extended
from playwright.sync_api import expect

TOKENS = {tenant: secrets.token_hex(32) for tenant in ["own", "default", "missing", "hoarder", "collector", "mixed", "purger"]}


@functools.cache
def gateway() -> Gateway:
    tokens = Path("tenant-tokens")
    tokens.touch(0o600)
    tokens.write_text("".join(f"ci@{tenant} {token}\n" for tenant, token in TOKENS.items()))
    started = Gateway("tenants", "--console-listen=127.0.0.1:0", *admin_api(tokens))
    started.tenant("own", "own-data")
    started.tenant("foreign", "foreign-data", "foreign-trashed")
    return started


@functools.cache
def tls() -> ssl.SSLContext:
    return ssl.create_default_context(cafile=CA)


def call(method: str, path: str, body: Any = None, tenant: str = "own") -> tuple[int, Any]:
    """Calls the admin API as the administrator of a tenant."""
    connection = http.client.HTTPSConnection(urlsplit(gateway().announced("administration API is")).netloc, context=tls())
    try:
        connection.request(
            method, path, None if body is None else json.dumps(body), {"authorization": f"Bearer {TOKENS[tenant]}"}
        )
        response = connection.getresponse()
        return response.status, json.loads(response.read())
    finally:
        connection.close()


def listed(*command: str) -> list[Any]:
    """Lists something as the store's administrator."""
    return gateway().admin(*command)["items"]


def foreign_state() -> list[list[Any]]:
    return [listed("key", "list", "--tenant=foreign"), listed("bucket", "list", "--tenant=foreign"), listed("trash", "list")]


def usage_command(of: Gateway, first: str, last: str, by: str) -> bytes:
    options = [f"--data={of.name}", f"--from={first}", f"--to={last}", f"--by={by}", "--output=csv"]
    return subprocess.check_output([BINARY, "admin", "usage", *options], env={}, stderr=subprocess.DEVNULL)


class Tenants(BrowserTest):
    @property
    def gateway(self) -> Gateway:
        return gateway()

    def test_every_route_refuses_the_store_and_other_tenants(self) -> None:
        key = self.gateway.key("--tenant=foreign", "--whole-tenant")["key"]
        store = self.gateway.administrator()
        created = listed("bucket", "list", "--tenant=foreign")[1]["created"]
        store.send("/admin/buckets/trash", {"tenant": "foreign", "id": "foreign-trashed", "created": created})
        [trashed] = [bucket["id"] for bucket in listed("trash", "list") if bucket["tenant"] == "foreign"]
        before = foreign_state()
        # Valid bodies, so that only the caller's authority can refuse a request.
        grants = {"grants": [{"scope": "tenant", "access": "read"}]}
        bodies = {"narrowKey": grants, "expireKey": {"seconds": 0}, "setVersioning": {"enabled": True}}
        bodies |= {"rewindBucket": {"to": "1s"}, "createKey": grants, "createBucket": {"name": "created"}}
        bodies |= {"setBucketConfig": {"document": "{}"}, "setPublicPrefixes": {"prefixes": [""]}}
        bodies |= {"setKeyState": {"enabled": False}, "createEntity": {"name": "created"}, "rotateKey": {"overlapSeconds": 0}}
        self.gateway.admin("user", "create", "foreign-user", "--tenant=foreign")
        queries, tested = {"getUsage": "from=today", "explainAccess": "bucket=own-data"}, 0
        for template, methods in call("GET", "/v1/openapi.json")[1]["paths"].items():
            name = "foreign" if template.startswith("/v1/tenants") else "foreign-data"
            template = template.replace("/iam/{kind}", "/iam/users")
            path = template.format_map(
                defaultdict(lambda: "any", name=name, accessKeyId=key, id=trashed, kind="cors", entity="foreign-user")
            )
            for method, operation in methods.items():
                if operation["operationId"] == "getOpenapi":
                    continue
                body = bodies.get(operation["operationId"], {}) if "requestBody" in operation else None
                query = queries.get(operation["operationId"], "")
                with self.subTest(operation=operation["operationId"]):
                    named = None if body is None else body | {"tenant": "foreign"}
                    self.assertEqual(403, call(method.upper(), f"{path}?tenant=foreign&{query}", named)[0])
                    # Without the parameter, the request is about the caller's tenant, which has no such resource.
                    status, response = call(method.upper(), f"{path}?{query}", body)
                    if "description" not in operation:
                        self.assertEqual(403, status)
                    elif path != template:
                        self.assertIn(status, [403, 404], response)
                    else:
                        self.assertEqual(200, status, response)
                        self.assertNotRegex(json.dumps(response), f"foreign|default|{key}")
                    tested += 1
        self.assertGreater(tested, 70)
        self.assertEqual(before, foreign_state())
        self.assertNotIn(ROOT["key"], json.dumps(call("GET", "/v1/keys?limit=1", tenant="default")))
        self.assertEqual(404, call("DELETE", f"/v1/keys/{ROOT['key']}", tenant="default")[0])
        self.assertEqual(404, call("GET", "/v1/usage?from=today", tenant="missing")[0])
        self.gateway.wait_for_log('administration: forbidden.*token="ci@own".*setQuota')

    def test_a_search_finds_nothing_of_other_tenants(self) -> None:
        for path in ["tenants?prefix=f&withLimits=true", "buckets?prefix=foreign"]:
            self.assertEqual([], call("GET", f"/v1/{path}")[1]["items"])
        self.assertEqual(["own"], [found["limits"]["tenant"] for found in call("GET", "/v1/tenants?withLimits=true")[1]["items"]])
        session = Session(self.gateway, {"link": call("POST", "/v1/console-links", {})[1]["url"].split("#")[1]})
        for page in ["buckets", "keys", "users", "people", "usage", "usage/limits"]:
            response = session.send(f"/admin/{page}?find=fore&search=fore")
            self.assertIn("No match for", response.text)
            self.assertNotIn("foreign", response.text)

    def test_a_tenant_administrator_works_within_the_quota(self) -> None:
        self.page.goto("/admin")
        self.fill({"Or use an admin token": TOKENS["own"]})
        self.page.keyboard.press("Enter")
        self.sees("own-data")
        self.assertNotIn("foreign", self.page.content())
        expect(self.button("Quota")).to_have_count(0)
        self.gateway.admin("tenant", "set", "own", f"--buckets={len(self.names())}")
        self.addCleanup(self.gateway.admin, "tenant", "set", "own", "--buckets=none")
        self.save("Delete", self.row("own-data"), confirm=True)
        self.click("Create bucket")
        self.fill({"Name": "replacement"})
        self.save("Create")
        self.follow("Trash")
        self.click("Restore")
        self.click("Restore")
        self.sees("has reached its bucket quota")
        self.assertEqual(200, call("DELETE", "/v1/buckets/replacement")[0])
        self.save("Restore")

        link = call("POST", "/v1/console-links", {})[1]["url"]
        session = Session(self.gateway, {"link": link.split("#")[1]})
        for path in ["jobs", "audit", "imports", "keys?tenant=foreign", "usage/history?tenant=default"]:
            self.assertEqual(403, session.send(f"/admin/{path}").status, path)
        for path in ["tenants/quota?id=own", "tenants/limits?id=own", "buckets/quota?id=own-data", "buckets/limits?id=own-data"]:
            self.assertEqual(403, session.send(f"/admin/{path}", {"tenant": "own"}).status, path)
        for tenant, status in [("foreign", 403), ("own", 200)]:
            url = f"/admin/buckets/{tenant}/{tenant}-data"
            steps = [(url, None), (f"{url}/open", {}), (f"{url}/search", {"search": "a"}), (f"{url}/access/unpublish", {})]
            for path, form in [*steps, ("/admin/requests", {"tenant": tenant, "last": "on"})]:
                self.assertEqual(status, session.send(path, form).status, path)
        self.assertEqual(200, session.send(f"{url}/close", {}).status)
        self.assertEqual([200, 200], [session.send(f"/admin/usage/{tab}").status for tab in ["limits", "history"]])
        self.assertEqual(
            {"tenant", '"own"'}, {line.split(",")[0].lstrip("\ufeff") for line in session.send("/admin/usage.csv").text.split()}
        )

    def test_a_key_is_created_in_the_chosen_tenant_which_can_be_deleted_afterwards(self) -> None:
        self.gateway.admin("tenant", "create", "chosen")
        self.sign_in_as_administrator()
        self.follow("Keys")
        with self.page.expect_navigation():
            self.page.get_by_label("Tenant", exact=True).select_option("chosen")
        self.click("Create key")
        self.sees("New key in chosen")
        self.fill({"Buckets": "*"})
        self.click("Create")
        self.sees("works in the tenant chosen")
        [key] = listed("key", "list", "--tenant=chosen")
        self.save("Done")

        self.follow("Tenants")
        self.click("Delete", self.row("chosen"), confirm=True)
        self.sees(f"still has the key {key['accessKeyId']}")
        self.gateway.admin("key", "delete", key["accessKeyId"])
        self.assertIn("chosen", self.names())
        self.save("Delete", self.row("chosen"), confirm=True)
        self.assertNotIn("chosen", self.names())

    @extended
    def test_the_tenants_page_shows_sizes_quotas_and_states(self) -> None:
        self.gateway.tenant("paying", "files")
        key = self.gateway.key("--tenant=paying", "--whole-tenant")
        self.gateway.client(key["key"], key["secret"]).put_object(Bucket="files", Key="data", Body=bytes(3 << 20))
        self.gateway.admin("tenant", "set", "paying", "--size=10MiB", "--buckets=7")
        for name, options in [("late", ["--read-only"]), ("unpaid", [])]:
            self.gateway.admin("tenant", "create", name)
            self.gateway.admin("tenant", "suspend", name, *options)
        self.gateway.admin("tenant", "create", "leaving")
        self.gateway.admin("tenant", "terminate", "leaving", "--apply")
        self.sign_in_as_administrator()
        self.follow("Tenants")
        expect(self.row("leaving")).to_contain_text(re.compile(r"Suspended\s+To be deleted on \d{4}-\d\d-\d\d"))
        expect(self.row("paying").get_by_role("cell")).to_contain_text(["Active", "3.00 MiB of 10.00 MiB", "7"])
        expect(self.row("late")).to_contain_text("Read-only")
        expect(self.row("unpaid")).to_contain_text("Suspended")
        self.check_page("tenant-states")
        self.page.goto("/admin/usage/limits?tenant=leaving")
        self.sees("To be deleted on")
        self.check_page("limits-of-leaving")

    def download_usage(self, period: str | dict[str, str], by: str) -> tuple[str, bytes]:
        """Submits the open dialog for a month or for dates, and returns the file's name and content."""
        self.page.get_by_label("Period").select_option(period if isinstance(period, str) else "dates")
        self.fill({} if isinstance(period, str) else period)
        self.page.get_by_label("One line for each").select_option(by)
        with self.page.expect_download() as download:
            self.click("Download CSV")
        return download.value.suggested_filename, download.value.path().read_bytes()

    @extended
    def test_the_usage_of_a_period_is_the_csv_of_the_command_line(self) -> None:
        month = f"{datetime.now(UTC).replace(day=1) - timedelta(days=1):%Y-%m}"
        for day, bucket, writes in [("01", "early", 2), ("03", "later", 3)]:
            past = Gateway("monthly", "--console-listen=127.0.0.1:0", **clock(f"@{month}-{day} 12:00:00"))
            # The gateway would refuse the date in an S3 client's signature.
            session = Session(past, ROOT)
            self.assertEqual(200, session.send("/buckets", {"name": bucket}).status)
            for number in range(writes):
                self.assertEqual(200, session.send(f"/buckets/{bucket}/upload?key={number}", {"some": "data"}).status)
            # A gateway saves its counts when it stops.
            past.stop()
        monthly = Gateway("monthly", "--console-listen=127.0.0.1:0")
        self.addCleanup(monthly.stop)
        self.page.goto(monthly.admin("console")["url"], wait_until="commit")
        self.page.wait_for_url("**/admin")
        self.follow("Tenants")
        self.click("Export usage")
        self.assertEqual(month, self.page.get_by_label("Period").input_value())
        expect(self.page.get_by_label("Period").locator(":checked")).to_have_text(f"Last month ({month})")
        expect(self.page.get_by_label("First day")).to_be_hidden()

        def agreed(period: str | dict[str, str], first: str, last: str, by: str) -> tuple[str, list[dict[str, str]]] | None:
            """The gateway can add the byte-hours of its downtime between the two exports."""
            name, content = self.download_usage(period, by)
            is_same = content == usage_command(monthly, first, last, by)
            return (name, list(csv.DictReader(content.decode("utf-8-sig").splitlines()))) if is_same else None

        name, rows = eventually("both exports of the month agree", lambda: agreed(month, month, month, "tenant"))
        self.assertEqual([("default", "5")], [(row["tenant"], row["writes"]) for row in rows])
        self.assertRegex(name, rf"^cairn-usage-{month}(-incomplete)?\.csv$")
        days = {"First day": f"{month}-01", "Last day": f"{month}-02"}
        name, rows = eventually("both exports of two days agree", lambda: agreed(days, *days.values(), "bucket"))
        self.assertEqual([("early", "2")], [(row["bucket"], row["writes"]) for row in rows])
        self.assertEqual(f"cairn-usage-{month}-01-to-{month}-02.csv", name)
        self.check_page("export-usage")
        self.fill({"First day": f"{month}-03"})
        self.save("Download CSV")
        self.sees("ends before it starts")

    @extended
    def test_the_exported_figures_are_those_of_the_command_line(self) -> None:
        first = Gateway("billed", "--console-listen=127.0.0.1:0")
        for bucket in ["007", "photos"]:
            first.bucket(bucket, "a", "b")
            first.read(bucket, "a")
        # A gateway saves its counts when it stops.
        first.stop()
        billed = Gateway("billed", "--console-listen=127.0.0.1:0")
        self.addCleanup(billed.stop)
        session = Session(billed, {"link": billed.admin("console")["url"].split("#")[1]})

        def agreed(by: str) -> list[dict[str, str]]:
            """The byte-hours can grow between the two exports."""
            response = session.send(f"/admin/tenants/usage.csv?period=dates&from=yesterday&to=today&by={by}")
            self.assertIn("-incomplete.csv", response.headers["content-disposition"])
            is_same = response.text.encode() == usage_command(billed, "yesterday", "today", by)
            return list(csv.DictReader(response.text.splitlines())) if is_same else []

        for by, expected in [("bucket", [("'007", "1"), ("photos", "1")]), ("tenant", [(None, "2")])]:
            rows = eventually("both exports agree", functools.partial(agreed, by))
            self.assertEqual(expected, [(row.get("bucket"), row["reads"]) for row in rows])

    def test_a_store_administrator_purges_a_bucket_before_it_expires(self) -> None:
        self.gateway.tenant("purger", "obsolete", "withheld")
        trashed = call("POST", "/v1/buckets/obsolete/trash", {}, "purger")[1]
        own = Session(self.gateway, {"token": TOKENS["purger"]})
        page = own.send("/admin/trash").text
        self.assertEqual([True, False], [trashed["expires"] in page, "Purge" in page])
        self.assertEqual(403, own.send(f"/admin/trash/purge?id={trashed['id']}", {}).status)
        self.assertEqual(404, own.send("/admin/tenants/usage.csv").status)

        self.sign_in_as_administrator()
        self.page.goto("/admin/buckets?tenant=purger")
        self.save("Delete", self.row("withheld"), confirm=True)
        page = own.send("/admin/trash").text
        self.assertEqual([1, 1], [page.count('data-open="restore-'), page.count("Only a store administrator can restore it")])
        self.follow("Trash")
        expect(self.row("obsolete")).to_contain_text(trashed["expires"][:10])
        self.check_page("trash-expiry")
        self.click("Purge", self.row("obsolete"))
        self.sees("Delete obsolete of the tenant purger now")
        self.click("Cancel")
        self.assertIn(trashed["id"], [bucket["id"] for bucket in listed("trash", "list")])
        self.save("Purge", self.row("obsolete"), confirm=True)
        expect(self.row("obsolete")).to_have_count(0)
        self.assertEqual(404, call("POST", f"/v1/trash/{trashed['id']}/restore", {}, "purger")[0])

    @extended
    def test_a_quota_needs_a_unit(self) -> None:
        self.gateway.bucket("limited")
        self.sign_in_as_administrator()
        self.follow("Buckets")
        self.click("Quota", self.row("limited"))
        self.fill({"Size": "10"})
        self.click("Save")
        self.sees("add a unit, such as 10 GiB")
        self.fill({"Size": "10 B"})
        self.save("Save")
        # The form shows a value that it accepts.
        self.click("Quota", self.row("limited"))
        self.save("Save")
        self.assertEqual([{"bytes": 10}], [row["quota"] for row in listed("bucket", "list") if row["name"] == "limited"])

    def test_commands_default_to_the_tenant_of_the_token(self) -> None:
        endpoint = self.gateway.announced("administration API is")
        run = functools.partial(
            self.gateway.admin, f"--admin-endpoint={endpoint}", "--token-file=tenant-tokens", f"--ca-cert={CA}"
        )
        key = run("key", "create", "--whole-tenant")
        narrowed = run("key", "narrow", key["accessKeyId"], "--bucket=own-data", "--read-only")
        self.assertEqual(
            ("own", [{"scope": "bucket", "bucket": "own-data", "access": "read"}]), (key["tenant"], narrowed["grants"])
        )
        self.assertEqual(["own"], [usage["tenant"] for usage in run("usage")["tenants"]])

    def test_no_page_of_keys_ends_with_another_tenants_key(self) -> None:
        # With this many accounts, the gateway scans the keys of all tenants.
        for number in range(33):
            self.gateway.admin("account", "create", f"account-{number}", "--tenant=own")
            self.gateway.key("--tenant=own" if number % 8 == 0 else "--tenant=foreign", "--whole-tenant")
        seen, page = [], {"next": ""}
        while page.get("next") is not None:
            page = call("GET", f"/v1/keys?limit=1&after={page['next']}")[1]
            seen += [key["accessKeyId"] for key in page["items"]]
            self.assertIn(page.get("next"), [None, *seen])
        self.assertEqual([key["accessKeyId"] for key in listed("key", "list", "--tenant=own")], seen)

    @extended
    def test_a_restore_must_fit_in_the_size_quota(self) -> None:
        key = call("POST", "/v1/keys", {"grants": [{"scope": "tenant", "access": "administer"}]})[1]
        s3 = self.gateway.client(key["accessKeyId"], key["secretAccessKey"])
        s3.create_bucket(Bucket="large")
        s3.put_bucket_versioning(Bucket="large", VersioningConfiguration={"Status": "Enabled"})
        s3.put_object(Bucket="large", Key="data", Body=bytes(2000))
        written = datetime.now(UTC).isoformat(timespec="milliseconds")
        restore = f"/v1/trash/{call('POST', '/v1/buckets/large/trash', {})[1]['id']}/restore"
        self.gateway.admin("tenant", "set", "own", "--size=1kB")
        self.assertIn("does not fit in the size quota", call("POST", restore, {})[1]["message"])
        self.gateway.admin("tenant", "set", "own", "--size=1GB")
        self.assertEqual(200, call("POST", restore, {})[0])
        self.addCleanup(self.gateway.admin, "tenant", "set", "own", "--size=1GB")
        self.gateway.admin("tenant", "set", "own", "--size=1kB")
        s3.delete_object(Bucket="large", Key="data")
        # The first request starts the rewind, and the second copies the object, which alone exceeds the quota.
        _, refusal = (call("POST", "/v1/buckets/large/rewind", {"to": written, "apply": True})[1] for _ in range(2))
        self.assertIn("quota of the bucket or its tenant is exceeded", refusal["message"])

    @extended
    def test_the_trash_of_a_tenant_holds_no_more_than_its_size_quota(self) -> None:
        self.gateway.tenant("hoarder", "first", "second", "empty")
        key = self.gateway.key("--tenant=hoarder", "--whole-tenant")
        for bucket in ["first", "second"]:
            self.gateway.client(key["key"], key["secret"]).put_object(Bucket=bucket, Key="data", Body=bytes(2000))

        def trash(bucket: str, quota: str) -> tuple[int, Any]:
            self.gateway.admin("tenant", "set", "hoarder", f"--size={quota}")
            return call("POST", f"/v1/buckets/{bucket}/trash", {}, "hoarder")

        self.assertEqual([200, 200], [trash("first", "1kB")[0], trash("empty", "1kB")[0]])
        self.assertIn("trash would be larger than its size quota", trash("second", "3kB")[1]["message"])
        self.assertEqual(200, trash("second", "4kB")[0])

    @extended
    def test_a_tenant_administrator_gets_a_thousand_keys_and_buckets_in_the_trash(self) -> None:
        self.gateway.tenant("collector")
        grants = {"grants": [{"scope": "tenant", "access": "read"}]}
        self.assertEqual([200] * 1000 + [409], [call("POST", "/v1/keys", grants, "collector")[0] for _ in range(1001)])
        self.gateway.key("--tenant=collector", "--whole-tenant")
        for status in [200] * 1000 + [409]:
            call("POST", "/v1/buckets", {"name": "again"}, "collector")
            self.assertEqual(status, call("POST", "/v1/buckets/again/trash", {}, "collector")[0])

    def test_a_key_with_several_levels_of_access_is_not_offered_one(self) -> None:
        self.gateway.tenant("mixed", "inputs", "outputs")
        keys = {}
        for level in ["read", "write"]:
            grants = [{"scope": "bucket", "bucket": "inputs", "access": "read"}]
            grants += [{"scope": "bucket", "bucket": "outputs", "access": level}]
            keys[level] = call("POST", "/v1/keys", {"grants": grants}, "mixed")[1]["accessKeyId"]
        page = Session(self.gateway, {"token": TOKENS["mixed"]}).send("/admin/keys").text
        self.assertEqual([True, False], [f"narrow?id={key}" in page for key in keys.values()])

    @extended
    def test_limits_are_edited_without_losing_the_others(self) -> None:
        self.gateway.tenant("metered", "videos")
        self.sign_in_as_administrator()
        self.page.goto("/admin/usage/limits?tenant=metered")
        for fields in [{"Size": "1.5 TiB"}, {"Buckets": "20"}]:
            self.click("Edit quota")
            self.fill(fields)
            self.save("Save")
        self.click("Edit limits")
        for typed, advice in [("100", "add a unit"), ("100 Mbps", "and not bits")]:
            self.fill({"Requests": "2,000", "Bandwidth": typed})
            self.click("Save")
            self.sees(advice)
        self.check_page("edit-limits")
        self.fill({"Bandwidth": "100 MiB/s"})
        self.save("Save")
        self.click("Edit", self.row("videos"))
        self.fill({"Requests": "50"})
        self.save("Save")
        for text in ["of 1.50 TiB", "Up to 20", "2,000/s", "100.00 MiB/s", "50/s"]:
            self.sees(text)
        self.check_page("limits")

    @extended
    def test_usage_over_time_is_plotted(self) -> None:
        self.gateway.bucket("plotted")
        self.gateway.s3.put_object(Bucket="plotted", Key="data", Body=bytes(3 << 20))
        self.gateway.read("plotted", "data")
        self.sign_in_as_administrator()
        self.follow("Usage")
        self.follow("Over time")
        eventually(
            "the download is counted",
            lambda: self.page.reload() and "3.00 MiB" in "".join(self.row("plotted").locator("td:last-child").all_inner_texts()),
        )
        self.check_page("history")
        self.follow("plotted")
        for name, bars in [("48 hours", 48), ("365 days", 365), ("30 days", 30)]:
            self.follow(name)
            plot = self.page.get_by_role("figure", name="Downloaded")
            expect(plot.locator(".figure")).to_have_text("3.00 MiB")
            expect(plot.locator("g")).to_have_count(bars)
            expect(plot.locator("rect:not(.slot)[height='100']")).to_have_count(1)
        self.check_page("history-bucket")

    @extended
    def test_jobs_pause_and_resume(self) -> None:
        self.sign_in_as_administrator()
        self.follow("Jobs")
        self.assertNotIn("", self.names(), "every job has a description")
        self.save("Pause", self.row("lifecycle"), confirm=True)
        expect(self.row("lifecycle")).to_contain_text("Paused")
        self.check_page("jobs")
        self.save("Resume", self.row("lifecycle"))
        expect(self.row("lifecycle")).not_to_contain_text("Paused")

    def test_a_queue_shows_its_backlog_to_its_tenant_only(self) -> None:
        class Receiver(BaseHTTPRequestHandler):
            status = 204

            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["content-length"]))
                self.send_response_only(self.status)
                self.send_header("content-length", "0")
                self.end_headers()

        webhook = f"--webhook=http://127.0.0.1:{serve_http(SANDBOX, Receiver)}/"
        remote = self.gateway.admin("remote", "add", "events", webhook, "--tenant=default")
        self.gateway.bucket("watched")
        rule = {"QueueArn": remote["arn"], "Events": ["s3:ObjectCreated:*"]}
        self.gateway.s3.put_bucket_notification_configuration(
            Bucket="watched", NotificationConfiguration={"QueueConfigurations": [rule]}
        )
        Receiver.status = 503
        self.gateway.s3.put_object(Bucket="watched", Key="new", Body=b"content")
        self.sign_in_as_administrator()
        self.follow("Queues")
        expect(self.row("watched")).to_contain_text("Failing")
        self.check_page("queues")
        self.assertEqual([], call("GET", "/v1/queues")[1]["items"])
        [queue] = call("GET", "/v1/queues", tenant="default")[1]["items"]
        self.assertNotIn("127.0.0.1", queue["error"])
