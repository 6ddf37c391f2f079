"""The gateway's memory during a ZIP of 5 GiB and a search in a million names, and cancelling both."""

import contextlib
import http.client
import os
import re
import threading
import time
import unittest
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from pages import LONG, ROOT, BrowserTest, Gateway, Session, eventually
from playwright.sync_api import expect

MIB = 1 << 20
# The limit that docs/how-to/console.md states for the whole gateway, with a small catalog cache.
HEAP_MAX = 256 * MIB
NAMES = 1_000_000


def start_gateway(console: str = "127.0.0.1:0") -> Gateway:
    return Gateway("large", f"--console-listen={console}", "--catalog-cache-size=16MiB")


@unittest.skipUnless(LONG, "it takes minutes")
class Large(BrowserTest):
    @property
    def gateway(self) -> Gateway:
        return self.running

    def setUp(self) -> None:
        self.running = start_gateway()
        self.addCleanup(lambda: self.running.stop())
        super().setUp()

    def heap(self) -> int:
        return int(re.findall(r"RssAnon:\s*(\d+)", Path(f"/proc/{self.gateway.process.pid}/status").read_text())[0]) << 10

    @contextlib.contextmanager
    def bounded_memory(self, name: str) -> Iterator[None]:
        """Restarts the gateway, so that no memory is left over from the preparation, and samples its heap."""
        self.gateway.stop()
        self.running = start_gateway(self.gateway.url.removeprefix("http://"))
        self.sign_in("/")
        samples, done, start = [self.heap()], threading.Event(), time.monotonic()

        def sample() -> None:
            while not done.wait(0.05):
                samples.append(self.heap())

        with ThreadPoolExecutor() as pool:
            sampling = pool.submit(sample)
            try:
                yield
            finally:
                done.set()
        sampling.result()
        print(f"{name}: {samples[0] // MIB} MiB before, at most {max(samples) // MIB} MiB, {time.monotonic() - start:.0f} s")
        self.assertLess(max(samples), HEAP_MAX)

    def test_a_zip_of_5_gib(self) -> None:
        s3, name, source = self.gateway.s3, {"Bucket": "disks", "Key": "all/image"}, {"Bucket": "disks", "Key": "block"}
        self.gateway.bucket("disks")
        s3.put_object(**source, Body=bytes(64 * MIB))
        # One file needs ZIP64 for its size, and those after it for their offsets. All share the data of one block.
        upload = {**name, "UploadId": s3.create_multipart_upload(**name)["UploadId"]}
        parts = [{"PartNumber": number} for number in range(1, 67)]
        for part in parts:
            part["ETag"] = s3.upload_part_copy(**upload, **part, CopySource=source)["CopyPartResult"]["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
        for number in range(14):
            s3.copy_object(Bucket="disks", Key=f"all/rest-{number}", CopySource=source)

        with self.bounded_memory("ZIP of 5 GiB"), Path("all.zip").open("w+b") as sparse:
            session = Session(self.gateway, ROOT)

            def start() -> http.client.HTTPResponse:
                connection = http.client.HTTPConnection(self.gateway.url.removeprefix("http://"))
                connection.request("GET", "/buckets/disks/zip?prefix=all/", headers={**session.headers, "connection": "close"})
                return connection.getresponse()

            def has_free_slot() -> bool:
                return session.send("/buckets/disks/bulk/zip", {"prefix": "all/"}).status == 200

            # The browser's download takes the tenant's last slot, and cancelling it frees the slot.
            others = [start() for _ in range(3)]
            self.page.goto("/buckets/disks?prefix=all/")
            self.click("Download ZIP")
            self.sees("15 objects (5.0 GiB)")
            with self.page.expect_download() as download:
                self.front().get_by_role("link", name="Download").click()
            self.assertFalse(has_free_slot())
            download.value.cancel()
            self.assertEqual("canceled", download.value.failure())
            for other in others:
                other.close()
            eventually(has_free_slot)

            with start() as response:
                zeros = bytes(MIB)
                while piece := response.read(MIB):
                    if piece == zeros:
                        sparse.seek(MIB, os.SEEK_CUR)
                    else:
                        sparse.write(piece)
        with zipfile.ZipFile("all.zip") as archive:
            self.assertEqual(5 << 30, sum(file.file_size for file in archive.infolist()))
            self.assertIsNone(archive.testzip())

    def test_a_search_in_a_million_names(self) -> None:
        # Delete markers are the only names that S3 writes by the thousand, and a search reads them like objects.
        self.gateway.versioned_bucket("haystack", "zz/The Needle.txt")
        s3 = self.gateway.s3

        def mark(start: int) -> None:
            objects = [{"Key": f"hay/{number:07}"} for number in range(start, start + 1000)]
            s3.delete_objects(Bucket="haystack", Delete={"Objects": objects, "Quiet": True})

        with ThreadPoolExecutor(2) as pool:
            list(pool.map(mark, range(0, NAMES, 1000)))
        with self.bounded_memory(f"Search in {NAMES:,} names"):
            requests = []
            self.page.on("request", lambda request: request.url.endswith("/search") and requests.append(request))
            self.page.goto("/buckets/haystack?versions=on&match=part&search=needle")
            self.sees("0 matches in")
            self.check_page("searching")
            self.click("Stop")
            expect(self.button("Continue")).to_be_visible()
            sent = len(requests)
            self.page.wait_for_timeout(2000)
            self.assertEqual(sent, len(requests))
            self.click("Continue")
            expect(self.page.locator("#search")).to_contain_text(f"0 matches in {NAMES:,} names", timeout=600_000)
            self.click("Continue")
            self.sees(f"1 match in {NAMES + 1:,} names. The search is complete.")
        self.page.goto("/buckets/haystack?versions=on&match=part&search=hay")
        self.sees("1,000 matches in 2,000 names. More names match")
