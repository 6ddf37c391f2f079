"""Headless Chromium uses a website bucket, a public bucket and presigned uploads, each from its own origin.

AWS_ENDPOINT_URL_S3 names a gateway whose website domain is web.localhost. Chromium resolves that domain to loopback.
"""

import io
import json
import os
import random
import unittest
from urllib.parse import urlsplit

import av
import boto3
from botocore.config import Config
from playwright.sync_api import Route, sync_playwright

ENDPOINT = os.environ["AWS_ENDPOINT_URL_S3"]
SITE = f"http://site.web.localhost:{urlsplit(ENDPOINT).port}"
LOGO = '<svg xmlns="http://www.w3.org/2000/svg" width="48" height="32"><rect width="48" height="32" fill="teal"/></svg>'
PAGES = {
    "index.html": f"""<!doctype html><title>Home</title><a href="docs">Docs</a> <a href="old/page.html">Old</a>
        <img id="logo" src="{ENDPOINT}/assets/img/logo.svg"><img id="private" src="{ENDPOINT}/assets/private/logo.svg">""",
    "docs/index.html": "<!doctype html><title>Docs</title>",
    "docs/page.html": "<!doctype html><title>Moved page</title>",
    "404.html": "<!doctype html><title>No such page</title>",
}
VIDEO_SECONDS = 40
RANGE_BYTES = 256 * 1024

s3 = boto3.client("s3", config=Config(signature_version="s3v4"))


def video() -> bytes:
    """A WebM file of about 2 MB. Its top left corner gets brighter by 5 levels every second."""
    width, height, rate = 160, 120, 5
    noise, file = random.Random(1), io.BytesIO()
    with av.open(file, "w", format="webm") as container:
        options = {"deadline": "realtime", "cpu-used": "8", "qmin": "4", "qmax": "4", "g": str(rate)}
        stream = container.add_stream("libvpx", rate=rate, options=options)
        stream.width, stream.height, stream.bit_rate = width, height, 50_000_000
        for number in range(VIDEO_SECONDS * rate):
            frame = av.VideoFrame(width, height, "gray")
            frame.planes[0].update(bytes([number]) * (width * 32) + noise.randbytes(width * (height - 32)))
            container.mux(stream.encode(frame))
        container.mux(stream.encode())
    return file.getvalue()


def publish(bucket: str, actions: list[str], *resources: str) -> None:
    arns = [f"arn:aws:s3:::{resource}" for resource in resources]
    statement = {"Effect": "Allow", "Principal": "*", "Action": actions, "Resource": arns}
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def create_buckets() -> None:
    for bucket in ["site", "assets", "uploads", "no-cors"]:
        s3.create_bucket(Bucket=bucket)
    for key, text in PAGES.items():
        s3.put_object(Bucket="site", Key=key, Body=text.encode(), ContentType="text/html")
    publish("site", ["s3:GetObject", "s3:ListBucket"], "site", "site/*")
    website = {
        "IndexDocument": {"Suffix": "index.html"},
        "ErrorDocument": {"Key": "404.html"},
        "RoutingRules": [{"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "docs/"}}],
    }
    s3.put_bucket_website(Bucket="site", WebsiteConfiguration=website)

    for key in ["img/logo.svg", "private/logo.svg"]:
        s3.put_object(Bucket="assets", Key=key, Body=LOGO.encode(), ContentType="image/svg+xml")
    s3.put_object(Bucket="assets", Key="img/film.webm", Body=video(), ContentType="video/webm")
    publish("assets", ["s3:GetObject"], "assets/img/*")
    for bucket, methods in [("assets", ["GET"]), ("uploads", ["PUT", "POST"])]:
        rule = {"AllowedOrigins": [SITE], "AllowedMethods": methods, "AllowedHeaders": ["*"], "ExposeHeaders": ["ETag"]}
        s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [rule]})


class Browser(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        create_buckets()
        playwright = cls.enterClassContext(sync_playwright())
        cls.browser = cls.enterClassContext(playwright.chromium.launch(executable_path=os.environ["CAIRN_TEST_CHROMIUM"]))

    def setUp(self) -> None:
        self.page = self.enterContext(self.browser.new_page())
        self.page.set_default_timeout(120_000)
        self.page.goto(SITE)

    def test_a_page_shows_a_public_image_and_not_a_private_one(self) -> None:
        widths = self.page.evaluate("[...document.images].map(image => [image.id, image.naturalWidth])")
        self.assertEqual([["logo", 48], ["private", 0]], widths)

    def test_seeking_in_a_video_shows_the_right_frame_with_a_range_request(self) -> None:
        # Chromium asks for the rest of the file, and may have all of it before the seek, even on a throttled link. With a limit
        # on each range, the frame comes from the middle of the object at any speed.
        url, starts = f"{ENDPOINT}/assets/img/film.webm", []

        def limit_range(route: Route) -> None:
            start = int(route.request.headers["range"].removeprefix("bytes=").split("-")[0])
            starts.append(start)
            route.continue_(headers={**route.request.headers, "range": f"bytes={start}-{start + RANGE_BYTES - 1}"})

        self.page.route(url, limit_range)
        self.addCleanup(self.page.unroute_all, behavior="ignoreErrors")
        seek = """async url => {
            const video = Object.assign(document.createElement("video"), {crossOrigin: "anonymous", preload: "metadata"});
            const event = name => new Promise((resolve, reject) => {
                video.addEventListener(name, resolve);
                video.onerror = () => reject(new Error(video.error.message));
            });
            document.body.append(video);
            video.src = url;
            await event("loadedmetadata");
            const shown = new Promise(resolve => {
                const check = (_, frame) => frame.mediaTime >= 29 ? resolve() : video.requestVideoFrameCallback(check);
                video.requestVideoFrameCallback(check);
            });
            video.currentTime = 30;
            await Promise.race([shown, event("error")]);
            const canvas = document.createElement("canvas").getContext("2d");
            canvas.drawImage(video, 0, 0);
            return [video.duration, canvas.getImageData(8, 8, 1, 1).data[1]];
        }"""
        duration, brightness = self.page.evaluate(seek, url)
        self.assertAlmostEqual(VIDEO_SECONDS, duration, delta=1)
        self.assertAlmostEqual(150, brightness, delta=5)
        self.assertGreater(max(starts), RANGE_BYTES, starts)

    def put(self, bucket: str) -> str:
        url = s3.generate_presigned_url("put_object", Params={"Bucket": bucket, "Key": "put.txt", "ContentType": "text/x-note"})
        script = """url => fetch(url, {method: "PUT", body: "by PUT", headers: {"Content-Type": "text/x-note"}})
            .then(response => response.headers.get("ETag"), () => "blocked")"""
        return self.page.evaluate(script, url)

    def test_a_presigned_put_works_under_cors(self) -> None:
        etag = self.put("uploads")
        stored = s3.get_object(Bucket="uploads", Key="put.txt")
        self.assertEqual((etag, b"by PUT"), (stored["ETag"], stored["Body"].read()))

    def test_the_browser_blocks_a_put_to_a_bucket_without_cors(self) -> None:
        self.assertEqual("blocked", self.put("no-cors"))
        self.assertEqual(0, s3.list_objects_v2(Bucket="no-cors")["KeyCount"])

    def test_a_presigned_post_works_under_cors_within_its_limit(self) -> None:
        form = s3.generate_presigned_post("uploads", "post/${filename}", Conditions=[["content-length-range", 1, 100]])
        script = """async ([{url, fields}, text]) => {
            const body = new FormData();
            Object.entries(fields).forEach(([name, value]) => body.append(name, value));
            body.append("file", new File([text], "note.txt"));
            return (await fetch(url, {method: "POST", body})).status;
        }"""
        self.assertEqual([204, 400], [self.page.evaluate(script, [form, text]) for text in ["by POST", "x" * 101]])
        self.assertEqual(b"by POST", s3.get_object(Bucket="uploads", Key="post/note.txt")["Body"].read())

    def test_links_lead_through_a_website(self) -> None:
        for link, path, title in [("Docs", "/docs/", "Docs"), ("Old", "/docs/page.html", "Moved page")]:
            self.page.goto(SITE)
            self.page.get_by_role("link", name=link).click()
            self.page.wait_for_url(SITE + path)
            self.assertEqual(title, self.page.title())
        self.assertEqual((404, "No such page"), (self.page.goto(f"{SITE}/missing").status, self.page.title()))
