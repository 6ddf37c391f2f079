"""The overview of a healthy store. With CAIRN_SCREENSHOTS=DIR, DIR/console.png is the picture for docs/console.png."""

import io
import math
import random
import time
from pathlib import Path

import av
from pages import SCREENSHOTS, BrowserTest, Gateway, extended, with_own_mounts
from playwright.sync_api import expect

ZONES = ["geneva", "gland", "lucerne"]
# The name pattern and the typical size of the objects in each bucket.
BUCKETS = {"photos": ("IMG_{:04}.jpg", 800_000), "backups": ("wal/{:08}.zst", 400_000), "logs": ("web/{:06}.gz", 40_000)}
# The gateway takes a sample every 10 s, and 31 samples fill a plot.
TRAFFIC_SECONDS = 315 if SCREENSHOTS else 25


def gateway_with_three_disks() -> Gateway:
    """The overview shows the zones' paths, and warns if they share a disk. These mounts exist only in the gateway's namespace."""
    mounts = [f"mkdir -p /srv/{name}; mount -t tmpfs -o size=2g none /srv/{name}" for name in ["", *ZONES]]
    wrapper = with_own_mounts("; ".join(mounts))
    return Gateway("overview", "--console-listen=127.0.0.1:0", *(f"--zone={name}=/srv/{name}" for name in ZONES), wrapper=wrapper)


def send_traffic(gateway: Gateway) -> None:
    """Writes and reads objects at a rate that rises and falls."""
    generator, start, number = random.Random(0), time.monotonic(), 0
    while (elapsed := time.monotonic() - start) < TRAFFIC_SECONDS:
        bucket, (pattern, size) = generator.choice(list(BUCKETS.items()))
        key = pattern.format(number := number + 1)
        gateway.put(bucket, key, body=generator.randbytes(generator.randrange(size // 2, size * 3 // 2)))
        for _ in range(generator.randrange(8)):
            gateway.read(bucket, key)
        time.sleep(0.6 + 0.4 * math.cos(elapsed / 20))


def with_palette(png: bytes) -> bytes:
    """Reduces a PNG to 256 colours, to keep the file small."""
    with av.open(io.BytesIO(png)) as source:
        frame = next(source.decode(video=0))
        graph = av.filter.Graph()
        picture = graph.add_buffer(template=source.streams.video[0])
    split, palette, mapped = graph.add("split"), graph.add("palettegen"), graph.add("paletteuse", "dither=none")
    graph.link_nodes(picture, split, mapped, graph.add("buffersink"))
    split.link_to(palette, output_idx=1)
    palette.link_to(mapped, input_idx=1)
    graph.push(frame)
    graph.push(None)
    encoder = av.CodecContext.create("png", "w")
    encoder.width, encoder.height, encoder.pix_fmt = frame.width, frame.height, "pal8"
    encoder.options = {"compression_level": "9", "pred": "none"}
    return b"".join(map(bytes, encoder.encode(graph.pull()) + encoder.encode(None)))


class Overview(BrowserTest):
    @classmethod
    def setUpClass(cls) -> None:
        cls.gateway = gateway_with_three_disks()
        cls.addClassCleanup(cls.gateway.stop)

    @extended
    def test_the_overview_shows_three_healthy_zones_and_recent_traffic(self) -> None:
        for name in BUCKETS:
            self.gateway.bucket(name)
        send_traffic(self.gateway)
        self.gateway.admin("zone", "wait")
        self.page.set_viewport_size({"width": 1240, "height": 820})
        self.sign_in_as_administrator()

        self.sees("Yes, it has three copies")
        self.sees("All three zones are healthy")
        for name in ZONES:
            expect(self.page.get_by_label(f"Zone {name}").locator(".badge")).to_have_text("Healthy")
        expect(self.page.locator(".warn:visible, .bad:visible, .notice:visible")).to_have_count(0)
        for title in ["Requests", "Throughput", "Latency"]:
            line = self.page.locator(".plot", has_text=title).locator("polyline")
            # An idle interval is at y = 100.
            busy = [point for point in line.get_attribute("points").split() if not point.endswith(",100")]
            self.assertGreaterEqual(len(busy), 2, title)
            expect(line).to_be_in_viewport(ratio=1)
        expect(self.page.locator(".plot", has_text="Server errors")).to_contain_text("Peak: 0.0/s")
        self.assertNotIn(str(Path.cwd()), self.page.inner_text("body"))

        picture = with_palette(self.page.screenshot(caret="initial"))
        if SCREENSHOTS:
            Path(SCREENSHOTS).mkdir(parents=True, exist_ok=True)
            Path(SCREENSHOTS, "console.png").write_bytes(picture)
