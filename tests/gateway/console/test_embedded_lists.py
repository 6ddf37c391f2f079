"""The search in the administrators' lists, and the choice among more tenants than a page has."""

import functools

from pages import BrowserTest, Gateway
from playwright.sync_api import expect


@functools.cache
def gateway() -> Gateway:
    started = Gateway("lists", "--console-listen=127.0.0.1:0")
    session = started.administrator()
    for number in range(102):
        assert session.send("/admin/tenants", {"name": f"team-{number:03}"}).status == 200
        assert session.send("/admin/users/create", {"tenant": "default", "name": f"User-{number:03}"}).status == 200
    started.tenant("zebra", "photos", "reports")
    return started


class Lists(BrowserTest):
    @property
    def gateway(self) -> Gateway:
        return gateway()

    def search(self, text: str) -> list[str]:
        self.fill({"Search": text})
        self.save("Search")
        return self.names()

    def test_a_search_finds_what_is_beyond_the_first_page(self) -> None:
        self.sign_in_as_administrator()
        self.follow("Tenants")
        self.assertEqual(100, len(self.search(" Team")))
        self.follow("Next page")
        self.assertEqual(["team-100", "team-101"], self.names())
        self.assertEqual([], self.search("<typo>&"))
        self.sees("No match for “<typo>&”")
        self.follow("Users")
        self.assertEqual(["User-101"], self.search("R-101"))

        self.page.goto("/admin/buckets")
        self.fill({"Start of a tenant": "Z"})
        self.save("Find tenant")
        expect(self.page.get_by_label("Tenant", exact=True)).to_have_value("default")
        self.check_page("find-tenant")
        self.follow("zebra")
        self.assertEqual(["reports"], self.search("rep"))
        expect(self.page.get_by_label("Tenant", exact=True)).to_have_value("zebra")

    def test_the_search_for_a_key_stays_in_its_tenant(self) -> None:
        kinds = [("zebra", "Nightly backup"), ("zebra", "Website"), ("default", "Weekly backup")]
        keys = [self.gateway.key(f"--tenant={name}", "--whole-tenant", f"--description={text}")["key"] for name, text in kinds]
        page = self.gateway.administrator().send("/admin/keys?tenant=zebra&search=BACKUP").text
        self.assertEqual([True, False, False], [key in page for key in keys])
