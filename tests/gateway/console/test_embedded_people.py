"""Single sign-on with a real provider, and what each role can do (K4)."""

import functools
import json
import re
from collections import Counter
from pathlib import Path

from harness import eventually
from pages import Gateway, clock, fetch
from playwright.sync_api import expect
from sso import PEOPLE, ROLES, PersonTest, Provider, aws


@functools.cache
def deployment() -> tuple[Provider, Gateway]:
    provider = Provider()
    gateway = Gateway("people", "--access-log=all", "--metrics-listen=127.0.0.1:0", *provider.options())
    provider.register(gateway)
    gateway.tenant("lab", "results", "drafts")
    gateway.tenant("shop", "orders")
    return provider, gateway


def sign_ons(gateway: Gateway) -> Counter[str]:
    text = fetch(gateway.announced("Metrics are").rstrip(".")).text
    return Counter({result: int(count) for result, count in re.findall(r'sign_ons_total{result="(\w+)"} (\d+)', text)})


class People(PersonTest):
    @property
    def gateway(self) -> Gateway:
        return deployment()[1]

    def links(self) -> list[str]:
        return self.page.get_by_role("navigation", name="Main").get_by_role("link").all_inner_texts()

    def test_a_person_creates_uses_narrows_and_revokes_a_key(self) -> None:
        self.page.goto("/")
        self.check_page("sso-sign-in")
        self.sign_on("writer", "/buckets/results")
        self.assertTrue(self.page.url.endswith("/buckets/results"))
        self.assertEqual(["Buckets", "Connect", "Keys"], self.links())
        Path("notes.txt").write_text("notes")
        self.page.locator("#pick-files").set_input_files("notes.txt")
        self.sees("1 uploaded")

        self.follow("Keys")
        key = self.create_key("results, drafts", "write")
        self.check_page("own-keys")
        upload = ["s3", "cp", "notes.txt", "s3://results/from-cli.txt"]
        self.assertEqual("", aws(self.gateway, key, *upload).stderr)
        self.click("Narrow", self.row(key[0]))
        self.fill({"Buckets": "*"})
        self.click("Narrow")
        self.sees("cannot gain access")
        self.check_page("narrow-key")
        self.fill({"Buckets": "results"})
        self.front().get_by_role("combobox", name="Access").select_option("read")
        self.save("Narrow")
        self.assertIn("AccessDenied", aws(self.gateway, key, *upload).stderr)
        self.save("Delete", self.row(key[0]), confirm=True)
        self.assertIn("InvalidAccessKeyId", aws(self.gateway, key, "s3", "ls", "s3://results").stderr)

        for pattern in ["PutObject.*access_key_id=.?writer@example.org~", 'person="writer@example.org~.*revokeKey']:
            self.gateway.wait_for_log(pattern)
        eventually("the sign-on is counted", lambda: sign_ons(self.gateway)["succeeded"] > 0)
        for secret in [key[1], deployment()[0].secret]:
            self.assertNotIn(secret, self.gateway.complete_output())

    def test_a_reader_gets_no_more_than_reading_and_their_own_keys(self) -> None:
        others = self.gateway.key("--tenant=lab", "--bucket=results")["key"]
        self.sign_on("reader", "/admin/keys")
        self.assertNotIn(others, self.page.content())
        self.assertEqual(["Read only"], self.page.locator("#create option").all_text_contents())
        for path, form, status in [
            ("/admin/keys?tenant=lab", {"buckets": "*", "access": "write"}, 403),
            ("/admin/keys?tenant=shop", {"buckets": "*", "access": "read"}, 403),
            (f"/admin/keys/revoke?id={others}", {}, 404),
            (f"/admin/keys/narrow?id={others}", {"buckets": "results", "access": "read"}, 404),
            ("/admin/usage", None, 403),
            ("/admin/requests", None, 403),
            ("/admin/requests", {}, 403),
            ("/admin/buckets/lab/results/open", {}, 403),
            ("/admin/buckets/lab/results/open", {"access": "write"}, 403),
            ("/buckets/results/open", {"access": "write"}, 403),
            ("/admin/buckets/lab/results/settings", None, 403),
            ("/admin/buckets/lab/results/settings/versioning", {"status": "Enabled"}, 403),
            ("/buckets/results/settings/versioning", {"status": "Enabled"}, 403),
            ("/buckets/results/access/publish?in=list", {"prefix": "*"}, 403),
            ("/buckets/results/history", None, 403),
            ("/buckets/results/folder", {"name": "new"}, 403),
            ("/buckets/results", None, 200),
        ]:
            self.assertEqual(status, self.send(path, form).status, path)
        # Revoking the session key ends the session at once, and the next sign-in gets a new one.
        self.gateway.admin("key", "delete", self.page.locator("body").get_attribute("data-identity"))
        self.assertEqual([303, 303], [self.send(path).status for path in ["/", "/admin/keys"]])
        # A new name at the provider leads to the same account.
        identity, provider = self.page.locator("body").get_attribute("data-identity"), deployment()[0]
        self.addCleanup(provider.people, PEOPLE)
        provider.people({"reader": PEOPLE["reader"] | {"preferred_username": "renamed"}})
        self.sign_on("reader")
        self.assertEqual(identity, self.page.locator("body").get_attribute("data-identity"))
        self.save("Sign out")
        self.assertEqual([], self.page.context.cookies(self.gateway.url))

    def test_a_tenant_administrator_switches_tenant_and_loses_the_role_with_its_line(self) -> None:
        self.sign_on("lead", "/admin/usage")
        links = ["Buckets", "Connect", "Usage", "Trash", "Keys", "Users", "Live requests", "History", "Queues"]
        self.assertEqual(links, self.links())
        self.sees("<b>léad</b>")
        self.check_page("tenant-usage")
        # A person's own key opens the bucket, and their role its history, at both addresses.
        for url in ["/buckets/results", "/admin/buckets/lab/results"]:
            self.assertIn('id="upload-target"', self.send(url).text)
            self.assertEqual(200, self.send(f"{url}/history").status)
        earlier = self.page.context.cookies()
        with self.page.expect_navigation(url=self.gateway.url + "/"):
            self.page.get_by_label("Switch tenant").select_option("shop")
        self.sees("Read-only in shop")
        self.assertEqual(["orders"], self.names())
        self.page.context.add_cookies(earlier)
        self.assertEqual(303, self.send("/admin/keys").status, "the earlier session has ended")

        roles = deployment()[0].roles
        self.addCleanup(roles.write_text, ROLES)
        roles.write_text(re.sub(".*Lab Leads.*\n", "", ROLES))
        self.sign_on("lead")
        self.sees("Read-only in lab")
        self.assertEqual(403, self.send("/buckets", {"name": "new"}).status)

    def test_a_store_administrator_needs_no_tenant(self) -> None:
        self.sign_on("on-call")
        self.sees("Is my data safe?")
        [revision] = re.findall(r"quota\?id=shop&amp;revision=(\w+)", self.send("/admin/usage/limits?tenant=shop").text)
        self.assertEqual(200, self.send("/admin/tenants/quota?id=shop", {"buckets": "5", "revision": revision}).status)
        self.gateway.wait_for_log('person="on-call~.*setTenantQuota')
        self.assertEqual(303, self.send("/buckets/results").status)

    def test_no_role_a_cancelled_login_and_a_foreign_response_open_nothing(self) -> None:
        self.log_in("unverified")
        self.sees("writer@example.org has no role in this store")
        self.check_page("sso-refused")
        self.page.context.clear_cookies()
        self.page.goto("/")
        self.click("Sign in with your organization")
        self.click("Cancel")
        self.sees("refused the sign-in: Cancelled")

        # A valid response of the provider, which the console does not get to redeem.
        self.page.route("**/sso/finish", lambda route: route.abort())
        with self.page.expect_request("**/sso/finish") as finish:
            self.log_in("writer")
        form, url = finish.value.post_data_json, self.gateway.url
        other = json.loads(fetch(f"{url}/sso/start", {}, {"origin": url}).text)
        state = re.search("state=(\\w+)", other["location"])[1]
        attempts = [form | {"attempt": other["attempt"]}, form | {"attempt": other["attempt"], "state": state}]
        self.assertEqual([403, 403], [fetch(f"{url}/sso/finish", form, {"origin": url}).status for form in attempts])
        self.assertEqual([], self.page.context.cookies(url))
        eventually("the refusals are counted", lambda: sign_ons(self.gateway)["refused"] >= 4)
        self.assertEqual(0, sign_ons(self.gateway)["failed"], "a client must not be able to raise the alert")

    def test_a_wrong_client_secret_and_a_stopped_provider_count_as_failures(self) -> None:
        provider = Provider()
        provider.secret_file.write_text("expired")
        gateway = Gateway("misconfigured", "--metrics-listen=127.0.0.1:0", *provider.options())
        self.addCleanup(gateway.stop)
        provider.register(gateway)
        self.log_in("reader", gateway.url)
        self.sees("did not confirm the sign-in")
        gateway.wait_for_log("invalid_client")
        provider.process.kill()
        provider.process.wait()
        started = json.loads(fetch(f"{gateway.url}/sso/start", {}, {"origin": gateway.url}).text)
        form = {"attempt": started["attempt"], "state": re.search("state=(\\w+)", started["location"])[1]}
        for code, status in [("any", 503), ("a\0b", 403)]:
            self.assertEqual(status, fetch(f"{gateway.url}/sso/finish", form | {"code": code}, {"origin": gateway.url}).status)
        eventually("the failures are counted", lambda: sign_ons(gateway) == Counter(failed=2, refused=1))

    def test_a_persons_key_expires_90_days_after_their_sign_in_with_a_warning_first(self) -> None:
        provider = Provider()
        options = ["--metrics-listen=127.0.0.1:0", *provider.options()]
        gateway = Gateway("absent", *options)
        self.addCleanup(gateway.stop)
        provider.register(gateway)
        gateway.tenant("lab", "results")
        self.sign_on("writer", gateway.url + "/admin/keys")
        key = self.create_key("results", "read")
        expect(self.row(key[0])).to_contain_text("Sign in again by")
        self.assertRegex(gateway.succeeds("key list"), f"{key[0]}.* without a sign-in")
        self.page.goto("about:blank")
        for days, is_warned, error in [(80, True, "^$"), (91, False, "InvalidAccessKeyId.*once they sign in")]:
            gateway.stop()
            gateway = Gateway("absent", *options, **clock(f"+{days}d"))
            self.addCleanup(gateway.stop)
            status = gateway.machine.shell("cairn status --data absent").stdout
            self.assertEqual(is_warned, "access keys of writer@example.org~" in " ".join(status.split()), status)
            self.assertRegex(aws(gateway, key, "s3", "ls", "s3://results", **clock(f"+{days}d")).stderr, error)
            metrics = functools.partial(fetch, gateway.announced("Metrics are").rstrip(".") + "/buckets")
            sample = f"cairn_person_keys_expiring {int(is_warned)}"
            eventually("the metric counts the key", lambda metrics=metrics, sample=sample: sample in metrics().text)

    def test_the_people_of_a_deleted_tenant_reach_no_later_tenant_by_accident(self) -> None:
        provider = Provider()
        gateway = Gateway("successor", *provider.options())
        self.addCleanup(gateway.stop)
        gateway.tenant("lab")
        gateway.admin("tenant", "delete", "lab")
        gateway.stop()
        gateway = Gateway("successor", *provider.options())
        self.addCleanup(gateway.stop)
        provider.register(gateway)
        self.assertIn("--reuse-name", gateway.run("tenant create lab").stderr)
        self.assertIn("Choose another name", gateway.administrator().send("/admin/tenants", {"name": "lab"}).text)
        self.log_in("lead", gateway.url)
        expect(self.page.locator("#sso-result")).to_contain_text("has no role")

    def test_a_person_who_is_removed_at_the_provider_is_out_when_the_session_ends(self) -> None:
        provider = Provider()
        gateway = Gateway("short", "--sso-session-length=15s", *provider.options())
        self.addCleanup(gateway.stop)
        provider.register(gateway)
        self.sign_on("on-call", gateway.url + "/admin/tenants")
        cookies = {"cookie": "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in self.page.context.cookies())}
        self.assertEqual(200, fetch(gateway.url + "/admin/tenants", None, cookies).status)
        provider.people({"on-call": {"preferred_username": "on-call"}})
        eventually("the session has ended", lambda: fetch(gateway.url + "/admin/tenants", None, cookies).status == 303)
        self.page.reload()
        self.click("Sign in with your organization")
        expect(self.page.locator("#sso-result")).to_contain_text("has no role")
