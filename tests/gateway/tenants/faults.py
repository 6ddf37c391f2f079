"""M1: three gateways meter a workload exactly through a failover, and a killed one loses only its last seconds."""

import time
from collections import Counter

from gateway.tenants.provider import Connection, Flood, Provider, Tenant
from harness import LONG, FailingOver, eventually

LENGTH = 20_000
WRITES = 100 if LONG else 30


class Faults(Provider):
    def test_failover_and_kill(self) -> None:
        store = FailingOver(self)
        self.use(store.gateway("new"))
        acme = Tenant(self.gateway, "acme")
        gateways = [self.gateway, *(self.opened(store.gateway(name)) for name in ["second", "third"])]
        acme.s3.put_object(Bucket="data", Key="read", Body=bytes(LENGTH))
        reads = Flood([acme.url(gateway, "read") for gateway in gateways], pause=0.02)
        writes = Flood([acme.url(gateway, "written", "put_object") for gateway in gateways], bytes(LENGTH), pause=0.05)
        with reads, writes:
            eventually("some counts are saved", lambda: self.traffic("--tenant acme")["writes"] > WRITES)
            store.fail_over()
            before = writes.count()
            eventually("writes continue", lambda: writes.count() > before + 3 * WRITES)
        read, written = reads.count(), writes.count() + 1
        expected = Counter(reads=read, writes=written, bytesOut=read * LENGTH, bytesIn=written * LENGTH)
        self.assert_traffic("--tenant acme", expected)
        time.sleep(10)
        self.assertEqual(self.traffic("--tenant acme"), expected)
        print(f"{read} reads and {written} writes were metered exactly", flush=True)

        connection, times = (Connection(acme.url(gateways[2], "read")), [time.monotonic()])
        while times[-1] < times[0] + 15:
            self.assertEqual(connection.send()[0], 200)
            times.append(time.monotonic())
            time.sleep(0.02)
        gateways[2].kill()
        self.opened(store.gateway("third"))
        time.sleep(10)
        saved = self.traffic("--tenant acme")["reads"] - read
        self.assertLess(saved, len(times), "requests were counted twice")
        self.assertLessEqual(times[-1] - times[saved], 10)
        print(f"the killed gateway lost {times[-1] - times[saved]:.1f} s", flush=True)
