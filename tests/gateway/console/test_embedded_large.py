"""The gateway's memory during a ZIP and a search, and cancelling both. The full sizes are 5 GiB and a million names."""

import contextlib
import http.client
import json
import os
import re
import threading
import time
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlencode

from harness import LONG, eventually
from pages import ROOT, BrowserTest, Gateway, Session, extended
from playwright.sync_api import Route, expect

MIB = 1 << 20
# The limit that docs/reference/limits.md states for the whole gateway, with a small catalog cache.
HEAP_MAX = 256 * MIB
# A search reads this many names for each request, and pauses after each million.
STEP, MILLION = 5_000, 1_000_000
NAMES = MILLION if LONG else 3 * STEP


def start_gateway(console: str = "127.0.0.1:0") -> Gateway:
    return Gateway("large", f"--console-listen={console}", "--catalog-cache-size=16MiB")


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

    @extended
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

        # The part of the folder that is read to its end. Both sizes exceed HEAP_MAX.
        selection, size = ("", 5 << 30) if LONG else ("".join(f"&object=rest-{number}" for number in range(5)), 320 * MIB)

        with self.bounded_memory(f"ZIP of {size // MIB} MiB"), Path("all.zip").open("w+b") as sparse:
            session = Session(self.gateway, ROOT)

            def start(selection: str = "") -> http.client.HTTPResponse:
                connection = http.client.HTTPConnection(self.gateway.url.removeprefix("http://"))
                headers = {**session.headers, "connection": "close"}
                connection.request("GET", f"/buckets/disks/zip?prefix=all/{selection}", headers=headers)
                return connection.getresponse()

            def has_free_slot() -> bool:
                return session.send("/buckets/disks/bulk/zip", {"prefix": "all/"}).status == 200

            # The browser's download takes the tenant's last slot, and cancelling it frees the slot.
            others = [start() for _ in range(3)]
            self.page.goto("/buckets/disks?prefix=all/")
            self.click("Download ZIP")
            self.sees("15 objects (5.00 GiB)")
            with self.page.expect_download() as download:
                self.front().get_by_role("link", name="Download").click()
            self.assertFalse(has_free_slot())
            download.value.cancel()
            self.assertEqual("canceled", download.value.failure())
            for other in others:
                other.close()
            eventually("a slot is free", has_free_slot)

            with start(selection) as response:
                zeros = bytes(MIB)
                while piece := response.read(MIB):
                    if piece == zeros:
                        sparse.seek(MIB, os.SEEK_CUR)
                    else:
                        sparse.write(piece)
        with zipfile.ZipFile("all.zip") as archive:
            self.assertEqual(size, sum(file.file_size for file in archive.infolist()))
            self.assertIsNone(archive.testzip())

    @extended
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
            steps: list[Route] = []

            def forward(route: Route) -> None:
                steps.append(route)
                fields = route.request.post_data_json
                if len(steps) == 3:
                    # The page keeps the count of names, so a smaller bucket can reach the pause too.
                    progress = json.loads(fields["progress"])
                    progress["names"] += MILLION - NAMES
                    route.continue_(post_data=urlencode(fields | {"progress": json.dumps(progress)}))
                elif len(steps) != 2:
                    route.continue_()

            self.page.route("**/search", forward)
            self.page.goto("/buckets/haystack?versions=on&match=part&search=needle")
            self.sees(f"0 matches in {STEP:,} names")
            eventually("the second step is held", lambda: self.page.wait_for_timeout(10) or len(steps) == 2)
            self.check_page("searching")
            self.click("Stop")
            steps[1].continue_()
            expect(self.button("Continue")).to_be_visible()
            self.page.wait_for_timeout(2000)
            self.assertEqual(2, len(steps))
            self.sees(f"0 matches in {STEP:,} names")
            self.click("Continue")
            expect(self.page.locator("#search")).to_contain_text(f"0 matches in {MILLION:,} names", timeout=600_000)
            self.click("Continue")
            self.sees(f"1 match in {MILLION + 1:,} names. The search is complete.")
        self.page.goto("/buckets/haystack?versions=on&match=part&search=hay")
        self.sees("1,000 matches in 2,000 names. More names match")
