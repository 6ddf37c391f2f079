"""Tenants with their own keys, and clients that send requests as fast as they can."""

import http.client
import threading
import time
from collections import Counter
from typing import Any
from urllib.parse import urlsplit

from harness import Gateway, GatewayTest, client, eventually

TRAFFIC = ["reads", "writes", "lists", "deletes", "bytesIn", "bytesOut"]


class Tenant:
    """A tenant with one key and the bucket `data`."""

    def __init__(self, gateway: Gateway, name: str, options: str = "") -> None:
        gateway.admin(f"tenant create {name} {options}")
        key = gateway.admin(f"key create --whole-tenant --tenant {name}")
        self.keys = {"AWS_ACCESS_KEY_ID": key["accessKeyId"], "AWS_SECRET_ACCESS_KEY": key["secretAccessKey"]}
        self.s3 = self.client(gateway)
        self.s3.create_bucket(Bucket="data")

    def client(self, gateway: Gateway) -> Any:
        return client(gateway.endpoint, key=tuple(self.keys.values()), signature_version="s3v4")

    def url(self, gateway: Gateway, key: str, operation: str = "get_object") -> str:
        return self.client(gateway).generate_presigned_url(operation, {"Bucket": "data", "Key": key})


class Connection:
    """Repeats one request."""

    def __init__(self, url: str, body: Any = None, method: str = "PUT", **headers: str) -> None:
        parts = urlsplit(url)
        self.connection, self.body, self.headers = (http.client.HTTPConnection(parts.netloc, timeout=90), body, headers)
        self.method, self.target = ("GET" if body is None else method, f"{parts.path}?{parts.query}")

    def send(self) -> tuple[int, int]:
        """Returns the status and the length of the response."""
        self.connection.request(self.method, self.target, self.body, self.headers)
        response = self.connection.getresponse()
        return response.status, len(response.read())


class Flood:
    """Sends requests on several connections until it is stopped, and counts their statuses."""

    def __init__(self, urls: list[str], body: bytes | None = None, pause: float = 0.002) -> None:
        self.each: list[Counter[int]] = [Counter() for _ in urls]
        self.stopping, self.pause = threading.Event(), pause
        self.threads = [
            threading.Thread(target=self.run, args=(Connection(url, body), own)) for url, own in zip(urls, self.each, strict=True)
        ]

    def run(self, connection: Connection, statuses: Counter[int]) -> None:
        while not self.stopping.wait(self.pause):
            statuses[connection.send()[0]] += 1

    def __enter__(self) -> Flood:
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def count(self, status: int = 200) -> int:
        return sum(statuses[status] for statuses in self.each)

    def rate(self, seconds: float) -> float:
        before, started = self.count(), time.monotonic()
        time.sleep(seconds)
        return (self.count() - before) / (time.monotonic() - started)


class Provider(GatewayTest):
    """A test with tenants."""

    def three_gateways(self) -> list[Gateway]:
        self.clustered()
        others = [self.clustered_gateway(name) for name in ["second", "third"]]
        return [self.gateway, *map(self.opened, others)]

    def opened(self, gateway: Gateway) -> Gateway:
        eventually("the gateway is ready", lambda: gateway.run("zone wait").returncode == 0)
        return gateway

    def used(self, options: str) -> dict[str, Any]:
        """The only period of a report. It starts yesterday, so that midnight does not matter."""
        items = self.gateway.admin(f"usage --from yesterday {options}")["items"]
        return items[0]["periods"][0] if items else dict.fromkeys(TRAFFIC, 0) | {"byteHours": {}}

    def traffic(self, options: str) -> Counter[str]:
        used = self.used(options)
        return Counter({name: used[name] for name in TRAFFIC})

    def assert_traffic(self, options: str, expected: Counter[str]) -> None:
        eventually("the counts are saved", lambda: self.traffic(options).total() >= expected.total(), 60)
        self.assertEqual(self.traffic(options), expected)
