"""Measures the servers' CPU time for an idle node and for the features beside S3, each on a small and a large input.
Each line has the counterpart first. See also `bench_hub` for the hub's downloads and HEAD requests, `bench_hub_push`
for its uploads, `bench_directories` for the first `cache path`, and `bench_disk_hits`.

    HOLDFAST_BIN=target/release PYTHONPATH=testbed/e2e python -m benchmarks.bench_wide
"""

import argparse
import json
import os
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from harness import Cluster, shared
from minio_server import MINIO, running_minio
from support.model_hub import SETTINGS, hub_client, write_files
from support.model_paths import PathCache

from benchmarks.bench_disk_hits import cached_get, file_server, running_cache
from benchmarks.bench_hub import push
from benchmarks.request_cpu import TimedRequest, compare, cpu_seconds, node_pids

DOMAIN = "web.localhost"
# `testbed` turns the read cache off. This is its default size with that much memory.
MEMORY = {"HOLDFAST_MEMORY": "4GiB", "HOLDFAST_READ_CACHE": "256MiB"}
PAGES = {"4 KiB": 4 << 10, "2 MiB": 2 << 20}
FILE_COUNTS = (10, 1000)
IDLE_SECONDS = 20


def idle() -> None:
    with ExitStack() as stack:
        single, several = (stack.enter_context(shared(nodes, 4, env=MEMORY)) for nodes in (1, 4))
        servers = {"one node": node_pids(single), "each of four nodes": node_pids(several)}
        if MINIO:
            minio = stack.enter_context(running_minio(single.dir / "minio", volumes=["d1", "d2", "d3", "d4"]))
            servers = {"MinIO": [minio.process.pid]} | servers
        time.sleep(IDLE_SECONDS / 2)
        before = {name: cpu_seconds(pids) for name, pids in servers.items()}
        time.sleep(IDLE_SECONDS)
        for name, pids in servers.items():
            share = (cpu_seconds(pids) - before[name]) / len(pids) / IDLE_SECONDS
            print(f"idle with four drives, {name}: {share:.2%} of a core", flush=True)


def signed(cluster: Cluster, operation: str, **parameters: str) -> TimedRequest:
    url = cluster.s3(signature_version="s3v4").generate_presigned_url(operation, parameters)
    return TimedRequest(node_pids(cluster), "GET", url, {})


def pages(cluster: Cluster, cache: PathCache, rounds: int) -> None:
    """The same objects from a website, from S3, from a cache's memory and from nginx."""
    s3 = cluster.s3()
    s3.create_bucket(Bucket="site")
    public = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::site/*"}
    s3.put_bucket_policy(Bucket="site", Policy=json.dumps({"Version": "2012-10-17", "Statement": [public]}))
    s3.put_bucket_website(Bucket="site", WebsiteConfiguration={"IndexDocument": {"Suffix": "index.html"}})
    with file_server(cluster.dir / "site", "sendfile on;") as nginx:
        for name, size in PAGES.items():
            key, body = f"{size}.html", os.urandom(size)
            write_files(cluster.dir / "site", {key: body})
            s3.put_object(Bucket="site", Key=key, Body=body)
            of_nginx = nginx._replace(url=nginx.url + key)
            of_s3 = signed(cluster, "get_object", Bucket="site", Key=key)
            page = of_s3._replace(url=f"{cluster.endpoints[0]}/{key}", headers={"Host": f"site.{DOMAIN}"})
            hit = cached_get(cluster, cache, "site", key)
            compare(f"{name} from nginx and from a website", [of_nginx, page], rounds)
            compare(f"{name} from S3 and from a website", [of_s3, page], rounds)
            compare(f"{name} from nginx and from a cache's memory", [of_nginx, hit], rounds)


def models(cluster: Cluster, cache: PathCache, rounds: int) -> None:
    token = {"Authorization": f"Bearer {hub_client(cluster).token}"}
    for count in FILE_COUNTS:
        commit = push(cluster, str(count), {str(number): b"%d" % number for number in range(count)})
        prefix = f"models/bench/{count}/{commit}/"
        listing = signed(cluster, "list_objects_v2", Bucket="hub", Prefix=prefix)
        for route in ("revision", "tree"):
            url = f"{cluster.endpoints[0]}/_hub/api/models/bench/{count}/{route}/main"
            requests = [listing, listing._replace(url=url, headers=token)]
            compare(f"{count} files in an S3 listing and in the hub's {route}", requests, rounds)
        cache.path(f"s3://hub/{prefix}")
        pids = [cache.daemon.process.pid, *node_pids(cluster)]
        before = cpu_seconds(pids)
        for _ in range(rounds):
            cache.path(f"s3://hub/{prefix}")
        micros = (cpu_seconds(pids) - before) / rounds * 1e6
        print(f"`cache path` of {count} cached files: {micros:,.0f} µs in the cache and the node", flush=True)


def repositories(cluster: Cluster, rounds: int) -> None:
    """The request with which the console lists the models."""
    s3 = cluster.s3()
    listing = signed(cluster, "list_objects_v2", Bucket="hub", Prefix="models/many/", Delimiter="/")
    url = cluster.endpoints[0] + "/_admin/v1/hub/repositories"
    for count in FILE_COUNTS:
        keys = [f"models/many/{number}/main/file" for number in range(count)]
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda key: s3.put_object(Bucket="hub", Key=key, Body=b"x"), keys))
        request = AWSRequest("GET", url)
        S3SigV4Auth(Credentials(*cluster.login.values()), "s3", "us-east-1").add_auth(request)
        requests = [listing, listing._replace(url=url, headers=dict(request.headers.items()))]
        compare(f"{count} repositories in an S3 listing and in the console's", requests, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--no-idle", action="store_true", help="skip the idle servers")
    args = parser.parse_args()
    if not args.no_idle:
        idle()
    settings = SETTINGS | MEMORY | {"HOLDFAST_WEBSITE_DOMAIN": DOMAIN}
    with shared(1, 4, env=settings) as cluster, running_cache(cluster) as cache:
        pages(cluster, cache, args.rounds)
        models(cluster, cache, args.rounds)
        repositories(cluster, args.rounds)


if __name__ == "__main__":
    main()
