"""A client of a store in three datacentres that keeps a journal of what it was told, and judges by it.

    client.py load JOURNAL SECONDS     writes, reads, overwrites and deletes through the one address, with boto3 as it comes
    client.py judge JOURNAL [SINCE]    reads everything again: what was acknowledged must be there, and nothing else;
                                       with SINCE, a key may hold whatever it has held since that Unix time, as in a backup
    client.py race ROUNDS URL...       writers at each of these gateways make the same key under If-None-Match: one wins, every time
    client.py watch ID SECRET FILE URL...
                                       uses this key at each gateway until all refuse it, and reports when each last accepted it;
                                       FILE gets a line when a gateway first accepts it

What was not acknowledged may have happened or not; what was is final. The endpoint and the keys are those of the environment.
"""

import concurrent.futures
import hashlib
import json
import os
import random
import sys
import threading
import time

import boto3
from botocore.exceptions import BotoCoreError, ClientError

THREADS = 6
# Most ride in the catalog; the others have chunks in the zones.
SIZES = [0, 100, 4096, 4096, 4096, 60_000, 300_000, 1_500_000]


def body(key, number, size):
    """Bytes that tell which write they are of."""
    seed = hashlib.sha256(f"{key} {number}".encode()).digest()
    return (seed * (size // len(seed) + 1))[:size]


def digest(data):
    return hashlib.sha256(data).hexdigest()


def bucket_of(journal):
    """Each journal has a bucket of its own."""
    return "journal-" + hashlib.sha256(os.path.abspath(journal).encode()).hexdigest()[:16]


def client(endpoint=None, key=(None, None)):
    return boto3.session.Session().client("s3", endpoint_url=endpoint, aws_access_key_id=key[0], aws_secret_access_key=key[1])


class Writer:
    """One thread with keys of its own: so it knows what each of them may hold."""

    def __init__(self, journal, number):
        self.file = open(f"{journal}.{number}", "w", encoding="utf-8")
        self.bucket, self.number = bucket_of(journal), number
        self.random = random.Random(number)
        self.s3 = client()
        # For each key what it may hold: digests, or None where it may be absent.
        self.possible = {}
        self.answered = []
        self.wrong = []
        self.writes = 0
        self.failed = 0

    def note(self, key):
        self.file.write(json.dumps({"key": key, "possible": sorted(self.possible[key], key=str), "at": time.time()}) + "\n")
        self.file.flush()

    def change(self, key, after, request):
        """Before it is asked for, the change is possible; once it is acknowledged, nothing else is."""
        self.possible[key] = self.possible.get(key, {None}) | {after}
        self.note(key)
        began = time.monotonic()
        try:
            request()
        except (ClientError, BotoCoreError) as error:
            print(f"thread {self.number}: {key} after {time.monotonic() - began:.1f} s: {error}", file=sys.stderr, flush=True)
            self.failed += 1
            return
        self.possible[key] = {after}
        self.note(key)
        self.answered.append((began, time.monotonic(), key))
        self.writes += 1

    def run(self, end):
        while time.monotonic() < end:
            choice = self.random.random()
            known = list(self.possible)
            if choice < 0.6 or not known:
                key = f"{self.number}/{self.writes:05}-{self.random.randrange(1 << 32):08x}"
                self.put(key)
            elif choice < 0.7:
                self.put(self.random.choice(known))
            elif choice < 0.8:
                key = self.random.choice(known)
                self.change(key, None, lambda: self.s3.delete_object(Bucket=self.bucket, Key=key))
            else:
                self.read(self.random.choice(known))
        self.file.close()
        return self

    def put(self, key):
        data = body(key, self.random.randrange(1 << 32), self.random.choice(SIZES))
        self.change(key, digest(data), lambda: self.s3.put_object(Bucket=self.bucket, Key=key, Body=data))

    def read(self, key):
        try:
            found = read(self.s3, self.bucket, key)
        except (ClientError, BotoCoreError) as error:
            print(f"thread {self.number}: reading {key}: {error}", file=sys.stderr, flush=True)
            self.failed += 1
            return
        if found not in self.possible[key]:
            self.wrong.append(f"{key} holds {found}, and may hold {self.possible[key]}")
        # What was seen once is what it holds.
        self.possible[key] = {found}


def read(s3, bucket, key):
    try:
        return digest(s3.get_object(Bucket=bucket, Key=key)["Body"].read())
    except s3.exceptions.NoSuchKey:
        return None


def load(journal, seconds):
    s3 = client()
    s3.create_bucket(Bucket=bucket_of(journal))
    writers = [Writer(journal, number) for number in range(THREADS)]
    began = time.monotonic()
    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        writers = list(pool.map(Writer.run, writers, [began + seconds] * THREADS))
    wrong = [words for writer in writers for words in writer.wrong]
    requests = [request for writer in writers for request in writer.answered]
    answered = sorted(end for _, end, _ in requests)
    times = [end - start for start, end, _ in requests]
    # Not from the beginning: clients take their time to start.
    gaps = [later - earlier for earlier, later in zip(answered, answered[1:])] or [seconds]
    gap_end = max(zip(gaps, answered[1:]), default=(0, 0))[1]
    for start, end, key in sorted(requests):
        # Whoever wonders what nothing was written for finds here who waited.
        if start < gap_end <= end:
            print(f"{key}: from {start - began:.2f} to {end - began:.2f} s", file=sys.stderr, flush=True)
    report = {"writes": len(answered), "longest_gap_s": round(max(gaps), 2), "slowest_write_s": round(max(times), 2), "wrong": wrong}
    report |= {"failed": sum(writer.failed for writer in writers), "idle_at_end_s": round(began + seconds - answered[-1], 2)}
    print(json.dumps(report))
    return not wrong and answered


def judge(journal, since="inf"):
    possible = {}
    for number in range(THREADS):
        with open(f"{journal}.{number}", encoding="utf-8") as file:
            for line in file:
                entry = json.loads(line)
                earlier = possible.get(entry["key"], {None}) if entry["at"] >= float(since) else set()
                possible[entry["key"]] = earlier | set(entry["possible"])
    s3, own, bucket = client(), threading.local(), bucket_of(journal)

    def look(key):
        if not hasattr(own, "s3"):
            own.s3 = client()
        return key, read(own.s3, bucket, key)

    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        found = dict(pool.map(look, possible))
    wrong = [f"{key} holds {held}, and may hold {sorted(map(str, possible[key]))}" for key, held in found.items() if held not in possible[key]]
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket)
    listed = {entry["Key"] for page in pages for entry in page.get("Contents", [])}
    there = {key for key, held in found.items() if held is not None}
    wrong += [f"{key} is there and not listed" for key in there - listed]
    wrong += [f"{key} is listed and not there" for key in listed - there]
    print(json.dumps({"keys": len(possible), "there": len(there), "wrong": wrong[:20]}))
    return not wrong and possible


def race(rounds, gateways):
    """What a client is told decides: 200 for one, 412 for all others. Who is told neither may have won."""
    bucket = "race"
    client().create_bucket(Bucket=bucket)
    writers = [client(gateway) for gateway in gateways for _ in range(2)]
    start, wrong, unknown, decided = threading.Barrier(len(writers)), [], 0, 0

    def write(number, key):
        start.wait()
        try:
            writers[number].put_object(Bucket=bucket, Key=key, Body=str(number).encode(), IfNoneMatch="*")
            return "won"
        except ClientError as error:
            code = error.response["Error"]["Code"]
            return "lost" if code == "PreconditionFailed" else code
        except BotoCoreError as error:
            return type(error).__name__

    with concurrent.futures.ThreadPoolExecutor(len(writers)) as pool:
        for number in range(rounds):
            key = f"{os.getpid()}/{number}"
            told = list(pool.map(write, range(len(writers)), [key] * len(writers)))
            winners = [writer for writer, words in enumerate(told) if words == "won"]
            others = [words for words in told if words not in ("won", "lost")]
            unknown += len(others)
            decided += not others
            held = int(writers[0].get_object(Bucket=bucket, Key=key)["Body"].read())
            if len(winners) > 1 or (winners and held != winners[0]) or (not winners and not others):
                wrong.append(f"round {number}: {told}, and it holds what {held} wrote")
    print(json.dumps({"rounds": rounds, "unknown": unknown, "decided": decided, "wrong": wrong[:20]}))
    return not wrong


def watch(key, accepted, gateways):
    def until_refused(gateway):
        s3, last = client(gateway, key), None
        while True:
            began = time.time()
            try:
                s3.list_buckets()
            except ClientError as error:
                return last, error.response["Error"]["Code"]
            if last is None:
                with open(accepted, "a", encoding="utf-8") as file:
                    print(gateway, file=file)
            last = began
            time.sleep(0.01)

    with concurrent.futures.ThreadPoolExecutor(len(gateways)) as pool:
        ends = list(pool.map(until_refused, gateways))
    print(json.dumps({"last_taken_s": [last for last, _ in ends], "codes": [code for _, code in ends]}))
    return all(last and code == "InvalidAccessKeyId" for last, code in ends)


if __name__ == "__main__":
    assert os.environ.get("AWS_ENDPOINT_URL"), "AWS_ENDPOINT_URL says where the store is"
    what = sys.argv[1]
    if what == "load":
        held = load(sys.argv[2], float(sys.argv[3]))
    elif what == "watch":
        held = watch(sys.argv[2:4], sys.argv[4], sys.argv[5:])
    else:
        held = judge(*sys.argv[2:]) if what == "judge" else race(int(sys.argv[2]), sys.argv[3:])
    sys.exit(0 if held else 1)
