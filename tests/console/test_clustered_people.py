"""Single sign-on over two gateways of a clustered store, with TLS."""

import functools
import os
import socket

from pages import CA, Gateway, eventually, only_long
from sso import PersonTest, Provider


@functools.cache
def deployment() -> tuple[Gateway, str]:
    """The gateway at the console's URL, and the address of another one."""
    certificate, key = os.environ["CAIRN_TEST_CERT"], os.environ["CAIRN_TEST_KEY"]
    provider = Provider(certificate, key)
    options = ["--tls-cert", certificate, "--tls-key", key, "--sso-ca-file", CA, *provider.options()]
    first = Gateway("sso-first", *options)
    provider.register(first)
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    options.remove("--console-listen=127.0.0.1:0")
    Gateway("sso-second", *options, f"--console-listen={address}", f"--console-url={first.url}")
    first.tenant("lab", "results")
    return first, f"https://{address}"


class People(PersonTest):
    @property
    def gateway(self) -> Gateway:
        return deployment()[0]

    @only_long
    def test_one_gateway_starts_a_sign_in_and_another_finishes_it(self) -> None:
        second = deployment()[1]
        self.page.route("**/sso/finish", lambda route: route.fulfill(response=route.fetch(url=f"{second}/sso/finish")))
        self.sign_on("lead", "/admin/keys")
        self.assertNotIn("console: authenticated", self.gateway.log.read_text())
        key = self.create_key("*", "administer")
        self.assertIn(key[0], self.send("/admin/keys", url=second).text)
        self.assertEqual(200, self.send("/buckets/results", url=second).status)
        self.gateway.admin("key", "revoke", self.page.locator("body").get_attribute("data-identity"))
        eventually(lambda: self.send("/buckets/results", url=second).status == 303)
