"""The pages of users, groups and policies, and what happens to a person's keys when their role ends (K4)."""

import functools
import json
import re
from typing import Any

from botocore.exceptions import ClientError
from pages import Gateway, fetch
from sso import PEOPLE, PersonTest, Provider

STAFF, LEADS = "CN=All Staff,DC=example", "Lab Leads"


@functools.cache
def deployment() -> tuple[Provider, Gateway]:
    provider = Provider()
    gateway = Gateway("users", *provider.options())
    provider.register(gateway)
    gateway.tenant("lab", "results")
    gateway.tenant("shop", "orders")
    return provider, gateway


class Users(PersonTest):
    @property
    def gateway(self) -> Gateway:
        return deployment()[1]

    def as_person(self, name: str, *groups: str, path: str = "/admin/keys") -> None:
        self.addCleanup(deployment()[0].people, PEOPLE)
        deployment()[0].people({name: {"preferred_username": name, "groups": groups}})
        (self.sign_on if groups else self.log_in)(name, path)

    def new_key(self, tenant: str, access: str, **more: str) -> list[str]:
        response = self.send(f"/admin/keys?tenant={tenant}", {"buckets": "*", "access": access, **more})
        self.assertEqual(200, response.status, response.text)
        return re.findall("<pre>(.*?)</pre>", response.text)

    def access(self, key: list[str], bucket: str = "results") -> str:
        s3, done = self.gateway.client(*key), ""
        try:
            s3.list_objects_v2(Bucket=bucket)
            done = "read"
            s3.put_object(Bucket=bucket, Key="new")
        except ClientError:
            return done
        return "write"

    def listed(self, key: list[str]) -> dict[str, Any]:
        return next(found for found in self.gateway.admin("key", "list")["items"] if found["accessKeyId"] == key[0])

    def test_a_tenant_administrator_gives_a_user_access_and_takes_it_away(self) -> None:
        self.as_person("lee", LEADS, path="/admin/users?kind=policies")
        statement = {"Effect": "Allow", "Action": "s3:ListBucket", "Resource": "arn:aws:s3:::results"}
        text = json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=2)
        self.click("Create policy")
        self.fill({"Name": "listing", "Policy": "\n" + text.replace("Allow", "Deny").replace("ListBucket", "ListBuckt")})
        self.click("Create")
        self.sees('did you mean "s3:ListBucket"? (line 7)')
        self.check_page("create-policy")
        self.fill({"Policy": text})
        self.save("Create")
        for tab, name in [("Groups", "readers"), ("Users", "ann")]:
            self.page.goto(f"/admin/users?kind={tab.lower()}")
            self.click(f"Create {tab.lower()[:-1]}")
            self.fill({"Name": name})
            self.save("Create")
        self.check_page("users")
        self.follow("ann")
        self.click("Create key")
        self.click("Create")
        self.sees("Copy the secret now")
        key = self.front().locator("pre").all_inner_texts()
        self.save("Done")
        self.page.get_by_label("Groups to choose from").select_option(index=1)
        self.save("Join")
        self.check_page("user")
        self.assertEqual("", self.access(key))
        self.follow("readers")
        self.page.get_by_label("Managed policies to choose from").select_option("listing")
        self.save("Attach")
        self.assertEqual("read", self.access(key))
        self.follow("ann")
        self.save("Disable", confirm=True)
        self.assertEqual("", self.access(key))
        self.save("Enable")
        self.follow("Keys")
        self.save("Disable", self.row(key[0]), confirm=True)
        self.assertEqual("", self.access(key))
        self.save("Enable", self.row(key[0]))
        self.assertEqual("read", self.access(key))
        self.assertEqual(403, self.send("/admin/users/create?kind=users&tenant=shop", {"name": "x"}).status)

    def test_a_persons_keys_follow_their_latest_role_and_others_keys_are_not_theirs(self) -> None:
        self.as_person("ann", LEADS)
        self.assertEqual(200, self.send("/buckets", {"name": "production"}).status)
        own, application = (self.new_key("lab", "write"), self.new_key("lab", "write", for_application="on"))
        others = list(self.gateway.key("--tenant=lab", "--bucket=production").values())
        account = self.page.locator("body").get_attribute("data-identity")
        placed = list(self.gateway.key("--tenant=lab", "--bucket=production", f"--account={account}").values())
        with self.page.expect_navigation(url=self.gateway.url + "/"):
            self.page.get_by_label("Switch tenant").select_option("shop")
        self.sees("Read-only in shop")
        self.page.wait_for_load_state()
        in_shop = self.new_key("shop", "read")

        # This sign-on is to lab, and also ends the role in shop.
        self.as_person("ann", STAFF)
        self.assertEqual(["read", "write", ""], [self.access(own), self.access(application), self.access(in_shop, "orders")])
        self.gateway.admin("key", "disable", own[0])
        for path, status in [("revoke?id=" + others[0], 404), ("revoke?id=" + placed[0], 404), ("enable?id=" + own[0], 403)]:
            self.assertEqual(status, self.send(f"/admin/keys/{path}", {}).status, path)
        self.assertEqual(("write", "root"), (self.access(others, "production"), self.listed(others)["account"]))
        self.gateway.admin("key", "enable", own[0])
        self.as_person("ann")
        self.sees("has no role")
        self.assertEqual("", self.access(own))
        self.as_person("ann", LEADS)
        self.assertEqual("write", self.access(own))

        # The browser remembers the switch to shop.
        self.page.evaluate("localStorage.clear()")
        self.as_person("boss", LEADS, path="/admin/people")
        self.assertIn(account, self.page.locator("main").inner_text())
        self.assertRegex(self.row(account).inner_text(), r"tenant-admin\s+\S")
        self.check_page("people")
        self.assertIn(account, json.dumps(self.gateway.admin("person", "list")))
        self.click("Delete", self.row(account))
        self.click("Delete")
        self.sees("They made these keys for others")
        self.sees(application[0])
        self.assertEqual(["", "write"], [self.access(own), self.access(application)])
        self.assertNotIn(account, json.dumps(self.gateway.admin("person", "list")))

    def test_a_store_administrator_is_named_in_their_keys_and_can_be_removed(self) -> None:
        self.as_person("sam", "storage")
        key = self.new_key("lab", "administer")
        self.assertRegex(self.listed(key)["createdBy"], "^sam~")
        cookies = {"cookie": "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in self.page.context.cookies())}
        self.assertEqual(200, fetch(self.gateway.url + "/admin/tenants", None, cookies).status)
        removed = self.gateway.admin("person", "remove", "sam")
        self.assertEqual([key[0]], [each["accessKeyId"] for each in removed["madeForOthers"]])
        # A later sign-on does not revive the earlier session.
        self.as_person("sam", "storage")
        self.assertEqual(303, fetch(self.gateway.url + "/admin/tenants", None, cookies).status)

    def test_a_session_does_not_return_with_a_role_or_a_session_key(self) -> None:
        def status(cookies: list[Any], path: str) -> int:
            header = "; ".join(f"{cookie['name']}={cookie['value']}" for cookie in cookies)
            return fetch(self.gateway.url + path, None, {"cookie": header}).status

        self.as_person("kim", "storage")
        before = self.page.context.cookies()
        self.assertEqual(200, status(before, "/admin/tenants"))
        self.as_person("kim", STAFF)
        member, key = self.page.context.cookies(), self.page.locator("body").get_attribute("data-identity")
        self.assertEqual(200, status(member, "/"))
        self.gateway.admin("key", "disable", key)
        self.gateway.admin("key", "enable", key)
        self.assertEqual(303, status(member, "/"))
        self.as_person("kim", "storage")
        self.assertEqual([303, 200], [status(each, "/admin/tenants") for each in [before, self.page.context.cookies()]])

    def test_a_token_without_its_groups_is_explained(self) -> None:
        self.addCleanup(deployment()[0].people, PEOPLE)
        deployment()[0].people({"many": {"preferred_username": "many", "hasgroups": True}})
        self.log_in("many")
        self.sees("Entra ID has left your groups out")
