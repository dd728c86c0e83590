"""Measures the web console in headless Chromium against one node with one drive.

    HOLDFAST_BIN=target/release python testbed/e2e/console_benchmark.py [--keys N] [--upload-mib N]

It prints the bytes that the browser loads, the time to the first rows of a large bucket, and the memory of
the node and the browser during an upload. The drive is below $TMPDIR and needs space for the upload."""

import argparse
import os
import statistics
import tempfile
import time
from pathlib import Path
from typing import Any

from console import Tab, chromium, console_url, root_keys
from harness import BIN, Cluster, run, shared

MIB = 1 << 20
REPEATS = 21

LOADED_FILES = """() => [...performance.getEntriesByType("navigation"), ...performance.getEntriesByType("resource")]
    .filter(file => !file.name.includes("/api/") && file.transferSize)
    .map(file => [file.name, [file.encodedBodySize, file.decodedBodySize]])"""

# The times from following a link until the listing has arrived, its rows are in the page, and they are painted.
FIRST_ROWS = """async hash => {
    performance.clearResourceTimings();
    const start = performance.now();
    await new Promise(resolve => {
        const observer = new MutationObserver(() => {
            if (!document.querySelector("tbody .icon.file")) return;
            observer.disconnect();
            resolve();
        });
        observer.observe(document.body, {childList: true, subtree: true});
        location.hash = hash;
    });
    const inserted = performance.now();
    await new Promise(resolve => requestAnimationFrame(() => setTimeout(resolve)));
    const painted = performance.now();
    const listing = performance.getEntriesByType("resource").find(request => request.name.includes("list-type"));
    return [listing.responseEnd, inserted, painted].map(time => time - start);
}"""


def print_loaded(what: str, tab: Tab) -> None:
    files = dict(tab.page.evaluate(LOADED_FILES)).values()
    sent, plain = (sum(sizes) / 1000 for sizes in zip(*files, strict=True))
    print(f"{what}: {len(files)} files, {sent:.0f} KB transferred, {plain:.0f} KB uncompressed")


def measure_assets(tab: Tab) -> None:
    tab.page.wait_for_load_state("networkidle")
    print_loaded("first page", tab)
    tab.page.evaluate(
        """async () => {
            const { PAGES } = await import("./router.js");
            await Promise.all(Object.keys(PAGES).map(name => import(`./pages/${name}.js`)));
        }"""
    )
    print_loaded("all pages", tab)


def measure_listing(tab: Tab, cluster: Cluster, keys: int) -> None:
    load = ("--size", "10B", "--objects", keys, "--concurrency", 64, "--bucket", "keys")
    run(BIN / "testbed", "bench", "put", "--dir", cluster.dir, *load, timeout=3600)
    for what, more in (("first rows", ""), ("jump to the middle", f"&from={keys // 2:010}")):
        times = []
        for _ in range(REPEATS):
            tab.open("keys")
            times.append(tab.page.evaluate(FIRST_ROWS, f"#/objects?bucket=keys&prefix=1/10B/{more}"))
            tab.button("Upload files").wait_for()
        arrived, inserted, painted = (statistics.median(column) for column in zip(*times, strict=True))
        print(
            f"{what} of {keys:,} keys, median of {REPEATS}: "
            f"response {arrived:.0f} ms, in the page {inserted:.0f} ms, painted {painted:.0f} ms"
        )


def anonymous_mib(pids: list[int]) -> float:
    """The sum of `RssAnon`, which leaves out the page cache."""
    total = 0
    for pid in pids:
        try:
            lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        except OSError:
            continue  # The process has ended.
        total += sum(int(line.split()[1]) for line in lines if line.startswith("RssAnon:"))
    return total / 1024


def measure_upload(tab: Tab, cluster: Cluster, browser: Any, mib: int) -> None:
    devtools = browser.new_browser_cdp_session()
    samples: dict[str, list[float]] = {"node": [], "browser": []}

    def sample() -> None:
        processes = devtools.send("SystemInfo.getProcessInfo")["processInfo"]
        samples["browser"].append(anonymous_mib([process["id"] for process in processes]))
        samples["node"].append(anonymous_mib([cluster.facts["nodes"][0]["pid"]]))

    cluster.s3().create_bucket(Bucket="upload")
    tab.open("objects", bucket="upload")
    with tempfile.NamedTemporaryFile() as file:
        os.truncate(file.name, mib * MIB)
        sample()
        started = time.monotonic()
        tab.upload("Upload files", [Path(file.name)])
        while not tab.page.locator(".tray h2", has_text="Uploaded").count():
            time.sleep(0.5)
            sample()
        seconds = time.monotonic() - started
        stored = cluster.s3().head_object(Bucket="upload", Key=Path(file.name).name)
    assert stored["ContentLength"] == mib * MIB
    print(f"upload of {mib:,} MiB: {seconds:.0f} s, {mib / seconds:.0f} MiB/s")
    for name, (before, *during) in samples.items():
        quarters = (during[len(during) * n // 4 : len(during) * (n + 1) // 4 + 1] for n in range(4))
        peaks = ", ".join(f"{max(quarter):.0f}" for quarter in quarters)
        print(f"memory of the {name}: {before:.0f} MiB before, peaks in each quarter of the upload {peaks} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000, help="objects in the listed bucket; 0 skips this")
    parser.add_argument("--upload-mib", type=int, default=5120, help="size of the uploaded file; 0 skips this")
    arguments = parser.parse_args()
    with shared(1, 1) as cluster, chromium() as browser:
        tab = Tab(browser, console_url(cluster.log(1))).sign_in(*root_keys(cluster))
        measure_assets(tab)
        if arguments.upload_mib > 0:
            measure_upload(tab, cluster, browser, arguments.upload_mib)
        if arguments.keys > 0:
            measure_listing(tab, cluster, arguments.keys)


if __name__ == "__main__":
    main()
