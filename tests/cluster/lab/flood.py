"""One tenant floods the load balancer with small writes, while another reads and writes politely.

Usage: flood.py MARKER WRITERS PEAK_SECONDS FLOOD_SECONDS

A moderate number of writers first measures the peak rate. The client then creates the file MARKER, and floods until the time is
over or the file is gone. It prints its report as JSON. NOISY_KEY and POLITE_KEY hold each tenant's access key as ID:SECRET.
"""

import asyncio
import json
import multiprocessing
import os
import re
import resource
import statistics
import sys
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

import boto3
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

BUCKET = f"flood-{os.urandom(4).hex()}"
ENDPOINT = urlsplit(os.environ["AWS_ENDPOINT_URL"])
PADDING = os.urandom(15_992)
IMAGE = os.urandom(100_000)
# Enough to keep the catalog connections of three gateways busy, and too few for a long queue.
PEAK_WRITERS = 192
PAUSE_SECONDS = 0.2
# The polite client runs alone for this long before the load, and twice as long after it.
CALM_SECONDS = 5
# A request that takes no longer is normal, even if the client was faster before the load.
NORMAL_SECONDS = 0.5
TIMEOUT_SECONDS = 60
DEADLINE = time.monotonic() + 1200
is_over = multiprocessing.Event()


class Sample(NamedTuple):
    began: float
    took: float
    error: str | None


def client(variable: str, config: Config | None = None) -> Any:
    key, secret = os.environ[variable].split(":")
    return boto3.client("s3", aws_access_key_id=key, aws_secret_access_key=secret, config=config)


def repeat(request: Callable[[], object]) -> list[Sample]:
    samples = []
    while not is_over.wait(0.25) and time.monotonic() < DEADLINE:
        began, error = time.monotonic(), None
        try:
            request()
        except (BotoCoreError, ClientError) as failure:
            error = str(failure)
        samples.append(Sample(began, time.monotonic() - began, error))
    return samples


def be_polite() -> tuple[list[Sample], list[Sample]]:
    """Sends GETs and PUTs with the SDK's default retries. Its own process keeps the flood out of its timings."""
    reader, writer = client("POLITE_KEY"), client("POLITE_KEY")

    def get() -> None:
        assert reader.get_object(Bucket=BUCKET, Key="image")["Body"].read() == IMAGE

    with ThreadPoolExecutor(2) as pool:
        gets, puts = pool.map(repeat, [get, lambda: writer.put_object(Bucket=BUCKET, Key="note", Body=PADDING)])
    return gets, puts


@dataclass
class Load:
    """What the writers of one phase have seen."""

    began: float = field(default_factory=time.monotonic)
    is_running: bool = True
    outcomes: Counter[str] = field(default_factory=Counter)
    successes: list[float] = field(default_factory=list)
    rejection_waits: list[float] = field(default_factory=list)
    # A writer's first request also waits while all the connections are opened.
    first_rejection_waits: list[float] = field(default_factory=list)
    stopped: float = 0
    drained: float = 0

    def rate(self) -> float:
        return sum(at < self.stopped for at in self.successes) / (self.stopped - self.began)


class Writer:
    """Overwrites one key on one connection, without retries. Each body starts with its number."""

    def __init__(self, s3: Any, key: str) -> None:
        names = {"Bucket": BUCKET, "Key": key}
        self.put_url, self.get_url = (s3.generate_presigned_url(action, names) for action in ["put_object", "get_object"])
        self.streams: tuple[asyncio.StreamReader, asyncio.StreamWriter] | None = None
        self.number = 0
        # The last acknowledged write, and all whose outcome is unknown. 0 means no object.
        self.acknowledged = 0
        self.unknown: set[int] = set()

    async def send(self, method: str, url: str, body: bytes = b"") -> tuple[int, bytes]:
        self.streams = reader, writer = self.streams or await asyncio.open_connection(ENDPOINT.hostname, ENDPOINT.port)
        target = url.partition(ENDPOINT.netloc)[2]
        request = f"{method} {target} HTTP/1.1\r\nHost: {ENDPOINT.netloc}\r\nContent-Length: {len(body)}\r\n\r\n"
        writer.write(request.encode() + body)
        head = (await reader.readuntil(b"\r\n\r\n")).lower()
        length = re.search(rb"content-length: (\d+)", head)
        response = await reader.readexactly(int(length[1]) if length else 0)
        if b"connection: close" in head:
            self.close()
        return int(head[9:12]), response

    def close(self) -> None:
        if self.streams:
            self.streams[1].close()
        self.streams = None

    async def write(self) -> str:
        """Returns "ok", an error code or the failure of the connection."""
        self.number += 1
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                status, response = await self.send("PUT", self.put_url, self.number.to_bytes(8) + PADDING)
        except (OSError, EOFError) as error:
            self.close()
            return type(error).__name__
        code = re.search(rb"<Code>(\w+)", response)
        return "ok" if status == 200 else code[1].decode() if code else str(status)

    async def run(self, load: Load) -> None:
        first = self.number + 1
        while load.is_running:
            began = time.monotonic()
            outcome = await self.write()
            load.outcomes[outcome] += 1
            if outcome == "ok":
                self.acknowledged = self.number
                load.successes.append(time.monotonic())
                continue
            if outcome == "SlowDown":
                waits = load.first_rejection_waits if self.number == first else load.rejection_waits
                waits.append(time.monotonic() - began)
            else:
                self.unknown.add(self.number)
            await asyncio.sleep(PAUSE_SECONDS)
        self.close()

    async def is_correct(self, turns: asyncio.Semaphore) -> bool:
        async with turns, asyncio.timeout(TIMEOUT_SECONDS):
            status, body = await self.send("GET", self.get_url)
            self.close()
        stored = int.from_bytes(body[:8]) if status == 200 and body[8:] == PADDING else 0 if status == 404 else -1
        return stored == self.acknowledged or stored in self.unknown


async def run_load(writers: list[Writer], seconds: float, goes_on: Callable[[], bool]) -> Load:
    load = Load()
    running = asyncio.gather(*(writer.run(load) for writer in writers))
    while True:
        await asyncio.sleep(0.1)
        if time.monotonic() > load.began + seconds or not goes_on():
            break
    load.is_running, load.stopped = False, time.monotonic()
    await running
    load.drained = time.monotonic()
    return load


async def count_wrong(writers: list[Writer]) -> int:
    turns = asyncio.Semaphore(16)
    return (await asyncio.gather(*(writer.is_correct(turns) for writer in writers))).count(False)


def percentile_99(values: list[float]) -> float:
    return round(sorted(values)[(len(values) * 99 - 1) // 100], 3) if values else TIMEOUT_SECONDS


def report(peak: Load, flood: Load, gets: list[Sample], puts: list[Sample]) -> dict[str, Any]:
    def during(samples: list[Sample]) -> list[float]:
        return [took for began, took, _ in samples if flood.began <= began < flood.stopped]

    normal = max([NORMAL_SECONDS, *(took for began, took, _ in gets + puts if began + took < peak.began)])
    last_slow = max([flood.drained, *(began + took for began, took, _ in gets + puts if took > normal)])
    return {
        "peak_rate": round(peak.rate()),
        "rate": round(flood.rate()),
        "successes_per_10_s": list(Counter(int(at - flood.began) // 10 for at in flood.successes).values()),
        "last_success_s": round(flood.stopped - max(flood.successes, default=flood.began), 1),
        "outcomes": flood.outcomes,
        "slow_down_median_s": round(statistics.median(flood.rejection_waits or [TIMEOUT_SECONDS]), 3),
        "slow_down_p99_s": percentile_99(flood.rejection_waits),
        "slow_down_max_s": round(max(flood.first_rejection_waits + flood.rejection_waits, default=TIMEOUT_SECONDS), 3),
        "get_p99_s": percentile_99(during(gets)),
        "put_p99_s": percentile_99(during(puts)),
        "polite_failures": [error for _, _, error in gets + puts if error],
        "normal_after_s": round(last_slow - flood.stopped, 1),
    }


def main(marker: Path, count: int, peak_seconds: int, flood_seconds: int) -> None:
    resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)
    noisy, polite = client("NOISY_KEY", Config(signature_version="s3v4")), client("POLITE_KEY")
    for s3 in [noisy, polite]:
        s3.create_bucket(Bucket=BUCKET)
    polite.put_object(Bucket=BUCKET, Key="image", Body=IMAGE)
    writers = [Writer(noisy, str(number)) for number in range(count)]
    with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as process:
        samples = process.submit(be_polite)
        try:
            time.sleep(CALM_SECONDS)
            peak = asyncio.run(run_load(writers[:PEAK_WRITERS], peak_seconds, lambda: True))
            marker.touch()
            flood = asyncio.run(run_load(writers, flood_seconds, marker.exists))
            marker.unlink(missing_ok=True)
            time.sleep(max(0, flood.stopped + 2 * CALM_SECONDS - time.monotonic()))
        finally:
            is_over.set()
    print(json.dumps(report(peak, flood, *samples.result()) | {"wrong": asyncio.run(count_wrong(writers))}))


if __name__ == "__main__":
    main(Path(sys.argv[1]), *map(int, sys.argv[2:]))
