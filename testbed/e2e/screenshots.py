"""Takes screenshots of every console page: light, dark and on a phone; empty, healthy and degraded.

python testbed/e2e/screenshots.py DIRECTORY [SECONDS_OF_TRAFFIC]
python testbed/e2e/screenshots.py --manual docs/images    # only the manual's images"""

import argparse
import json
import random
import struct
import time
from pathlib import Path
from typing import Any

from console import Tab, add_user, allow, chromium, console_url
from harness import ROOT, Cluster, shared

LOOKS: dict[str, dict[str, Any]] = {
    "light": {"color_scheme": "light", "viewport": {"width": 1200, "height": 720}},
    "dark": {"color_scheme": "dark", "viewport": {"width": 1200, "height": 720}},
    "phone": {"color_scheme": "light", "viewport": {"width": 360, "height": 720}},
}
# A page that is shown twice has a suffix.
PAGES: dict[str, dict[str, str]] = {
    "buckets": {},
    "objects": {"bucket": "models", "prefix": "encoder-v3/"},
    "object": {"bucket": "models", "key": "encoder-v3/model.safetensors"},
    "object.versions": {"bucket": "backups", "key": "db/schema.sql"},
    "models": {},
    "deleted": {"bucket": "backups"},
    "settings": {"bucket": "models"},
    "settings.locked": {"bucket": "backups"},
    "pools": {},
    "caches": {},
    "events": {},
    "replication": {},
    "tiers": {},
    "jobs": {},
    **{name: {} for name in ("overview", "drives", "repair", "trace", "users", "groups", "policies", "keys", "kms")},
}
# The manual's images of a healthy cluster, with their pages.
MANUAL = {
    "overview": "overview",
    "objects": "objects",
    "preview": "object",
    "settings": "settings",
    "versions": "object.versions",
}
DIALOGS = {
    "buckets": "Create bucket",
    "object": "Share",
    "object.versions": "Edit retention",
    "settings": "Edit policy",
    "settings.locked": "Edit default retention",
    "users": "inference",
    "keys": "Create access key",
}


def fill(cluster: Cluster) -> None:
    s3 = cluster.s3(1)
    for bucket in ("datasets", "logs", "models", "website"):
        s3.create_bucket(Bucket=bucket)
    names = ["checkpoints/1", "eval/1", "README.md", "config.json", "metrics.csv", "tokenizer.json", "train.log"]
    for name in names + [f"shard-{n:05}.parquet" for n in range(9)]:
        s3.put_object(Bucket="models", Key=f"encoder-v3/{name}", Body=bytes(random.randrange(900_000)))
    size = 256 * 256 * 2
    layers = [f"layers.{n}.attention.{part}.weight" for n in range(3) for part in ("query", "key", "value", "output")]
    tensors = {
        name: {"dtype": "BF16", "shape": [256, 256], "data_offsets": [n * size, (n + 1) * size]}
        for n, name in enumerate(layers)
    }
    header = json.dumps(tensors).encode()
    body = struct.pack("<Q", len(header)) + header + bytes(len(layers) * size)
    extras = {"Metadata": {"run": "sweep-41"}, "Tagging": "stage=production&team=search"}
    s3.put_object(Bucket="models", Key=PAGES["object"]["key"], Body=body, **extras)
    rule = {"Status": "Enabled", "Filter": {"Prefix": "scratch/"}, "Expiration": {"Days": 14}}
    s3.put_bucket_lifecycle_configuration(Bucket="models", LifecycleConfiguration={"Rules": [rule]})
    cors = {"AllowedOrigins": ["https://lab.example.com"], "AllowedMethods": ["GET", "HEAD"]}
    s3.put_bucket_cors(Bucket="models", CORSConfiguration={"CORSRules": [cors]})
    add_user(cluster, "inference", allow("s3:GetObject", "models/*"))
    policy = {"Statement": [allow("s3:GetObject", "models/*", Principal={"AWS": ["inference"]})]}
    s3.put_bucket_policy(Bucket="models", Policy=json.dumps(policy))
    cluster.adminctl("group", "add", "serving", "inference")
    cluster.adminctl("accesskey", "create", "inference")
    fill_locked_bucket(cluster)


def fill_locked_bucket(cluster: Cluster) -> None:
    s3 = cluster.s3(1)
    at = {"Bucket": "backups"}
    s3.create_bucket(**at, ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 30}}}
    s3.put_object_lock_configuration(**at, ObjectLockConfiguration=lock)
    cluster.adminctl("kms", "create", "backups")
    default = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "backups"}}
    s3.put_bucket_encryption(**at, ServerSideEncryptionConfiguration={"Rules": [default]})
    cluster.adminctl("bucket", "quota", "set", "backups", "4MiB")
    for key in ("db/monday.dump", "db/tuesday.dump"):
        s3.put_object(**at, Key=key, Body=bytes(random.randrange(500_000, 900_000)))
        s3.delete_object(**at, Key=key)
    schema = ""
    for name in ("customers", "orders", "invoices"):
        schema += f"CREATE TABLE {name} (\n    id bigint PRIMARY KEY,\n    created_at timestamptz NOT NULL\n);\n"
        s3.put_object(**at, Key=PAGES["object.versions"]["key"], Body=schema, ContentType="application/sql")


def make_traffic(cluster: Cluster, seconds: float) -> None:
    s3 = cluster.s3(2)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        key = f"app/{random.randrange(40):02}.log"
        s3.put_object(Bucket="logs", Key=key, Body=bytes(random.randrange(200_000)))
        s3.get_object(Bucket="models", Key=PAGES["object"]["key"])["Body"].read()
        time.sleep(0.15 + time.monotonic() % 70 / 100)


def save(tab: Tab, path: Path) -> None:
    tab.page.mouse.move(0, 0)
    tab.page.wait_for_timeout(500)
    tab.page.screenshot(path=path)


def shoot_manual(directory: Path, seconds: float) -> None:
    with shared(4, 2) as cluster, chromium() as browser:
        keys = add_user(cluster, "maria", allow("s3:*", "*"), allow("admin:*"))
        tab = Tab(browser, console_url(cluster.log(1)), **LOOKS["light"]).sign_in(*keys)
        # This fits the menu, but not the overview's list of risks, which names temporary directories.
        tab.page.set_viewport_size({"width": 1200, "height": 651})
        fill(cluster)
        make_traffic(cluster, seconds)
        for name, page in MANUAL.items():
            tab.open(page.split(".")[0], **PAGES[page])
            save(tab, directory / f"{name}.png")
        cluster.fault("kill-node", 3)
        tab.page.get_by_text("is unreachable").wait_for()
        tab.open("drives")
        save(tab, directory / "drives.png")


def shoot_all(directory: Path, seconds: float) -> None:
    with shared(4, 2) as cluster, chromium() as browser:
        keys = add_user(cluster, "maria", allow("s3:*", "*"), allow("admin:*"))
        tabs = {look: Tab(browser, console_url(cluster.log(1)), **options) for look, options in LOOKS.items()}

        def shoot(state: str, *pages: str) -> None:
            for look, tab in tabs.items():
                for page in pages:
                    tab.open(page.split(".")[0], **PAGES[page])
                    if page == "trace":
                        make_traffic(cluster, 2)
                    save(tab, directory / f"{state}-{page}-{look}.png")
                tab.open("keys")

        for look, tab in tabs.items():
            tab.page.goto(tab.url)
            tab.field("Access key").wait_for()
            tab.page.screenshot(path=directory / f"empty-sign-in-{look}.png")
            tab.sign_in(*keys)
        shoot("empty", "buckets", "overview", "groups", "keys")
        fill(cluster)
        make_traffic(cluster, seconds)
        shoot("healthy", *PAGES)
        for look, tab in tabs.items():
            for page, button in DIALOGS.items():
                tab.open(page.split(".")[0], **PAGES[page])
                tab.click(button)
                tab.page.wait_for_timeout(700)
                tab.page.screenshot(path=directory / f"dialog-{page}-{look}.png")
                tab.page.keyboard.press("Escape")
            tab.open("objects", **PAGES["objects"])
            tab.upload("Upload files", sorted(ROOT.glob("*.md")))
            tab.page.locator(".tray", has_text="Uploaded").wait_for()
            tab.page.screenshot(path=directory / f"dialog-upload-{look}.png")
            tab.click("Close")
        cluster.fault("kill-node", 3)
        time.sleep(5)
        shoot("degraded", "overview", "drives", "repair")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Takes screenshots of the web console.")
    parser.add_argument("directory", type=Path)
    parser.add_argument("seconds", type=float, nargs="?", default=240, help="seconds of traffic")
    parser.add_argument("--manual", action="store_true", help="take only the manual's images")
    args = parser.parse_args()
    (shoot_manual if args.manual else shoot_all)(args.directory, args.seconds)
