"""`cairn admin trace` shows each tenant only its own requests (K4), without credentials, and says why they fail or wait."""

import base64
import contextlib
import http.client
import json
import secrets
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from typing import Any
from urllib.parse import parse_qs, urlsplit

import pytest
from gateway.tenants.iam import Caller, manager, outcome
from gateway.tenants.provider import Connection, Provider
from harness import ZONES, Cluster, Gateway, Postgres, client, eventually, stop

HOSTILE = 'a" tenant=other\r\n2027 200 GetObject \x1b[2J\x9b2J\u2028\u202e\\'


class Trace:
    """A running command. With `token`, it reaches the gateway over the network."""

    def __init__(self, test: Traces, options: str, token: str | None = None, gateway: Gateway | None = None) -> None:
        variables = {"CAIRN_ADMIN_ENDPOINT": f"https://{test.api}", "CAIRN_ADMIN_CA_CERT": "tls.crt", "CAIRN_ADMIN_TOKEN": token}
        self.process = subprocess.Popen(
            ["cairn", "admin", "--data", (gateway or test.gateway).name, "trace", *options.split()],
            cwd=test.directory,
            env=test.environment | (variables if token else {}),
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        test.addCleanup(self.process.kill)
        self.start = self.process.stderr.readline().decode()
        assert "Watching" in self.start, self.start

    def text(self) -> str:
        # A client can have its response just before the gateway has the record.
        time.sleep(0.3)
        self.process.send_signal(signal.SIGINT)
        output, notices = self.process.communicate(timeout=60)
        assert self.process.returncode == 0, notices
        return output.decode()

    def requests(self) -> list[Any]:
        return [json.loads(line) for line in self.text().splitlines()]


def send(url: str, method: str = "GET", body: Any = None, **headers: str) -> tuple[int, str]:
    parts = urlsplit(url)
    with contextlib.closing(http.client.HTTPConnection(parts.netloc, timeout=60)) as connection:
        connection.request(method, url.removeprefix(f"http://{parts.netloc}"), body, headers)
        response = connection.getresponse()
        response.read()
        return response.status, response.headers["x-amz-request-id"]


def presign(
    gateway: Gateway,
    key: tuple[str, ...],
    version: str = "s3v4",
    *,
    operation: str = "get_object",
    name: str = "file",
    url: str | None = None,
    **parameters: str,
) -> str:
    s3 = client(url or gateway.endpoint, key=key, signature_version=version)
    return s3.generate_presigned_url(operation, {"Bucket": "data", "Key": name, **parameters})


class Traces(Provider):
    api = None

    def network_options(self) -> str:
        """Prepares the admin API, with a token for each of three tenants."""
        self.api, self.tokens = self.free_address(), {name: secrets.token_hex(32) for name in ["acme", "other", "default"]}
        self.output(
            "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=admin -days 2 -keyout tls.key"
            " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE -out tls.crt"
        )
        (self.directory / "tokens").touch(0o600)
        (self.directory / "tokens").write_text("".join(f"ci@{name} {token}\n" for name, token in self.tokens.items()))
        tls = "--admin-api-tls-cert tls.crt --admin-api-tls-key tls.key"
        return f"--admin-api-listen {self.api} --admin-api-token-file tokens {tls}"

    def isolation(self, serving: Gateway) -> Caller:
        """The requests go to `serving`, and the traces to the first gateway."""
        acme, _ = manager(serving, "acme"), manager(serving, "other")
        serving.s3.create_bucket(Bucket="data")
        serving.admin("bucket publish data --tenant acme --prefix public/")
        alias = serving.admin("bucket show data --tenant acme")["alias"]
        outsider = Caller(serving, serving.admin("key create --own-buckets --account root --tenant other"))
        traces = {name: Trace(self, "--json --headers", token) for name, token in self.tokens.items()}
        by_foreign_key = Trace(self, f"--json --access-key-id {outsider.id}", self.tokens["acme"])
        everything = Trace(self, "--json")

        acme.read("own")
        outsider.read("others")
        outsider.read("public/foreign", alias)
        outsider.read("guessed", "x" + alias[1:])
        outcome(outsider.s3.copy_object, Bucket="data", Key="copy", CopySource={"Bucket": alias, "Key": "file"})
        send(presign(serving, (acme.id, "wrong"), name="forged"))
        send(presign(serving, ("REVOKED", "wrong"), name="revoked"))
        send(f"{serving.endpoint}/data/anonymous")

        seen = {name: {request["key"]: request for request in trace.requests()} for name, trace in traces.items()}
        expected = {"acme": {"own", "public/foreign", "forged"}, "other": {"others", "copy"}, "default": {"anonymous"}}
        self.assertEqual({name: set(requests) for name, requests in seen.items()}, expected)
        self.assertEqual(seen["acme"]["forged"]["caller"], {"accessKeyId": acme.id, "verified": False})
        self.assertNotIn(outsider.id, json.dumps(seen["acme"]))
        self.assertNotIn(socket.gethostname() + ":", json.dumps([request["gateway"] for request in seen["acme"].values()]))
        self.assertEqual(seen["other"]["copy"]["http"].keys() & {"error", "reason"}, {"error"})
        self.assertEqual(by_foreign_key.requests(), [])
        of_store = {request["key"]: request for request in everything.requests()}
        self.assertEqual(set(of_store), {"guessed", "revoked"}.union(*expected.values()))
        foreign = of_store["public/foreign"]
        self.assertEqual((foreign["tenant"], foreign["bucket"], foreign["caller"]["accessKeyId"]), ("acme", "data", outsider.id))
        variables = {"CAIRN_ADMIN_ENDPOINT": f"https://{self.api}", "CAIRN_ADMIN_TOKEN": self.tokens["other"]}
        self.refused("trace --tenant acme", "only to the tenant other", CAIRN_ADMIN_CA_CERT="tls.crt", **variables)
        return acme

    def test_only_its_tenant_learns_why_a_key_has_ended(self) -> None:
        self.serve(f"cairn serve --data new {self.network_options()}")
        disabled, _ = manager(self.gateway, "acme"), manager(self.gateway, "other")
        session = Caller(self.gateway, disabled.sts.get_session_token()["Credentials"])
        expired = Caller(self.gateway, self.gateway.admin("key create --tenant acme --bucket data --expires 1s"))
        self.admin(f"key disable {disabled.id}")
        eventually("the key has expired", lambda: expired.read("file") == "InvalidAccessKeyId")
        own, foreign = (Trace(self, "--json --prefix ended", self.tokens[name]) for name in ["acme", "other"])
        codes = [caller.read("ended") for caller in [expired, disabled, session]]
        self.assertEqual(codes, ["InvalidAccessKeyId", "InvalidAccessKeyId", "InvalidToken"])
        reasons = [request["http"]["reason"] for request in own.requests()]
        self.assertCountEqual(reasons, ["the access key has expired", *["the access key is disabled"] * 2])
        self.assertEqual(foreign.requests(), [])

    def test_no_view_shows_another_tenant_or_a_credential_or_obeys_a_key(self) -> None:
        self.serve(f"cairn serve --data new --access-log all {self.network_options()}")
        acme = self.isolation(self.gateway)
        session = Caller(self.gateway, acme.sts.get_session_token()["Credentials"])
        traces = [Trace(self, options) for options in ["--headers", "--headers --json", "--summary --for 5m"]]

        customer_key = secrets.token_hex(16)
        hidden = [acme.key[1], *session.key[1:], base64.b64encode(customer_key.encode()).decode(), "hunter2"]
        session.s3.meta.events.register(
            "before-send", lambda request, **_: hidden.append(request.headers["Authorization"][-64:].decode())
        )
        session.s3.put_object(Bucket="data", Key=HOSTILE, SSECustomerAlgorithm="AES256", SSECustomerKey=customer_key)
        entries = [{"Key": "file"}, {"Key": 'say "no"\nresult=deleted\x9b'}]
        session.s3.delete_objects(Bucket="data", Delete={"Objects": entries})
        for version, name in [("s3v4", "X-Amz-Signature"), ("s3", "Signature")]:
            url = presign(self.gateway, session.key, version)
            hidden.append(max(parse_qs(url)[name][0].replace("+", "/").strip("=").split("/"), key=len))
            for mangled in [url, url.replace("?", "%3F"), url.replace("&", "%26"), url.replace("&", "&amp;"), url + "&a=hunter2"]:
                send(mangled, Referer=url, Cookie="a=hunter2", **{"X-Api-Key": "hunter2", "User-Agent": 'a"\tb\xc2\x9b2J'})
        Caller(self.gateway, {"accessKeyId": acme.key[1], "secretAccessKey": acme.id}).read()

        self.gateway.wait_for_log("log=deletion .* key=file result=deleted")
        views = [trace.text() for trace in traces] + [self.gateway.complete_output()]
        for view in views:
            self.assertEqual([secret for secret in hidden if secret in view], [])
            self.assertTrue(view.replace("\n", "").isprintable(), view)
            self.assertNotIn("\n2027 200", view)
        put, deletion, *others = map(json.loads, views[1].splitlines())
        self.assertEqual((put["key"], put["caller"]["accessKeyId"], len(others)), (HOSTILE, acme.id, 11))
        results = {it["key"]: it["result"] for it in deletion["deletions"]}
        self.assertEqual(results, {"file": "deleted", entries[1]["Key"]: "not-found"})
        self.assertEqual(sum(not line.startswith("    ") for line in views[0].splitlines()), 13)
        caller = f"access_key_id={acme.id} client=127.0.0.1 tenant=acme"
        self.assertRegex(views[3], f"log=deletion .* key=file result=deleted {caller}")

    def wrong_signatures(self, serving: Gateway, acme: Caller) -> None:
        trace, expected = Trace(self, "--json --status 403"), {}
        (key_id, secret, _), port = acme.key, serving.port
        for version in ["s3v4", "s3"]:
            for wrong, cause in [("x" * 40, "wrong secret key"), (secret + "\n", "a line end"), (f'"{secret}"', "quotes")]:
                expected[send(presign(serving, (key_id, wrong), version))] = cause
            expected[send(presign(serving, acme.key, version), "DELETE")] = "signed for GET, but arrived as DELETE"
        url, upload = presign(serving, acme.key), {"operation": "put_object"}
        public = presign(serving, acme.key, url="http://s3.example").replace("s3.example", f"127.0.0.1:{port}")
        expected |= {
            send(public, **{"X-Forwarded-Host": "s3.example"}): "signed for the host s3.example",
            send(url, Host="127.0.0.1", **{"X-Forwarded-Port": str(port)}): f"signed for the host 127.0.0.1:{port}",
            send(url + "&download=1"): "parameter download was added",
            send(presign(serving, acme.key, name="a b").replace("%20", "%2520")): "percent-encoded again",
            send(presign(serving, acme.key, **upload, ContentType="a/b"), "PUT", b"x"): "header content-type is missing",
            send(presign(serving, acme.key, "s3", **upload), "PUT", b"x", **{"Content-Type": "a/b"}): "without a Content-Type",
        }
        reasons = {(it["http"]["status"], it["http"]["requestId"]): it["http"]["reason"] for it in trace.requests()}
        self.assertEqual(reasons.keys(), expected.keys())
        for request, cause in expected.items():
            self.assertIn(cause, reasons[request])

    def slow_requests(self, serving: Gateway, acme: Caller) -> None:
        size = 1 << 20
        acme.s3.put_object(Bucket="data", Key="large", Body=bytes(32 * size))
        url = presign(serving, acme.key, name="large")
        for command, name in [("bucket set data --tenant acme", "bucket-bytes"), ("tenant set acme", "tenant-bytes")]:
            serving.admin(f"{command} --bandwidth 1MiB")
            connection = Connection(url)
            connection.connection.request("GET", connection.target)
            response = connection.connection.getresponse()
            # The download has begun before the trace, and its client cancels it.
            trace = Trace(self, "--json --slower-than 1s")
            response.read(3 * size)
            response.close()
            connection.connection.close()
            serving.admin(f"{command} --bandwidth none")
            (last,) = (request["http"] for request in trace.requests())
            self.assertEqual((last["limit"], last["outcome"]), ({"name": name, "perSecond": size}, "broken off"))
            self.assertGreater(last["waits"]["rateLimitMs"], 1000, last)
            self.assertLessEqual(sum(last["waits"].values()), last["durationMs"] + 0.01)

        def hesitating() -> Iterator[bytes]:
            for _ in range(3):
                time.sleep(0.5)
                yield bytes(size)

        trace = Trace(self, "--json --operation putobject")
        send(presign(serving, acme.key, operation="put_object"), "PUT", hesitating(), **{"Content-Length": str(3 * size)})
        (waits,) = (request["http"]["waits"] for request in trace.requests())
        self.assertTrue(waits["clientMs"] > 500 and waits["zonesMs"] > 0 and waits["catalogMs"] > 0, waits)

    @pytest.mark.extended
    def test_causes_in_embedded_mode(self) -> None:
        self.embedded()
        acme = manager(self.gateway, "acme")
        self.wrong_signatures(self.gateway, acme)
        self.slow_requests(self.gateway, acme)
        for options, words in [
            ("--tenant nobody", "there is no tenant"),
            ("--operation Get", "such as GetObject"),
            ("--status 4", "such as 403"),
            ("--bucket data/file", "with a prefix"),
            ("--slower-than 5", "with a unit"),
        ]:
            self.refused(f"trace {options}", words)
        for bucket, is_missing in [("data", False), ("dtaa", True)]:
            notices = self.gateway.run(f"trace --tenant acme --bucket {bucket} --for 1s").stderr
            self.assertEqual("has no bucket" in notices, is_missing, notices)

    @pytest.mark.extended
    @pytest.mark.sharded
    def test_three_gateways(self) -> None:
        _, second, third = self.three_gateways()
        self.gateway.stop()
        self.serve(f"cairn serve --config new.toml {self.network_options()}")
        gateways = [self.gateway, second, third]
        acme = self.isolation(second)
        self.wrong_signatures(second, acme)
        self.slow_requests(second, acme)

        trace, summary = Trace(self, "--json --prefix n/", gateway=third), Trace(self, "--json --summary --for 5m")
        self.assertIn("Watching 3 gateways", trace.start)
        urls = [presign(gateway, acme.key, name="n/1") for gateway in gateways]
        sent = [(send(url)[1], urlsplit(url).port) for url in urls * 40]
        seen = [(it["http"]["requestId"], int(it["gateway"].rsplit(":")[-1])) for it in trace.requests()]
        self.assertEqual(sorted(seen), sorted(sent))
        totals = {it["kind"]: (it["tenant"], it["name"], it["requests"]) for it in summary.requests()[0]["totals"]}
        self.assertEqual((totals["object"], totals["access-key"]), (("acme", "data/n/1", 120), ("acme", acme.id, 120)))

        trace = Trace(self, "")
        third.kill()
        eventually("the trace reports the gap", lambda: f":{third.port} has stopped".encode() in trace.process.stderr.readline())

    @pytest.mark.extended
    def test_a_lifecycle_rule_is_named(self) -> None:
        self.serve("cairn serve --data new --lifecycle-day 1s --access-log changes")
        acme = manager(self.gateway, "acme")
        trace = Trace(self, "--operation lifecycle --count 1")
        rule = {"Status": "Enabled", "Filter": {}, "Expiration": {"Days": 1}}
        acme.s3.put_bucket_lifecycle_configuration(Bucket="data", LifecycleConfiguration={"Rules": [rule]})
        output = trace.process.communicate(timeout=120)[0].decode()
        self.assertRegex(output, r" - Lifecycle data tenant=acme .*\n    deleted: file")
        self.gateway.wait_for_log("log=deletion operation=Lifecycle bucket=data key=file .*origin=Lifecycle")

    @pytest.mark.extended
    def test_without_the_catalog_a_trace_shows_its_own_gateway_and_warns(self) -> None:
        postgres = Postgres(self, "postgres")
        self.use(Gateway.on(self, "new", postgres.create("cairn"), [Cluster(self, zone) for zone in ZONES]))
        stop(postgres.process)
        trace = Trace(self, "--json --count 1")
        # The gateway rejects this request without a query.
        _, request_id = send(f"{self.url}/data/file", Authorization="Bearer x")
        output, notices = (trace.process.stdout.read(), trace.process.stderr.read())
        self.assertEqual(json.loads(output)["http"]["requestId"], request_id)
        self.assertIn(b"the catalog cannot relay them", notices)
        # A clean stop would wait for the catalog.
        self.gateway.kill()
