"""`testbed bench interleave` against a real node."""

import json

from harness import BIN, costly, run, shared


def interleave(cluster, workloads, *options, check=True):
    command = [BIN / "testbed", "bench", "interleave", cluster.dir, "--workloads", workloads, "--duration", "1s"]
    return run(*command, "--json", *options, check=check, timeout=400)


@costly
def test_comparison_sees_extra_work_and_wrong_bytes():
    with shared(1, 1) as cluster:
        row = json.loads(interleave(cluster, "range:4", "--extra-requests", 150).stdout)
        assert row["workload"] == "range:4" and row["rounds"] >= 6
        assert row["ratio"]["median"] > 2 > row["control"]["median"], row

        s3 = cluster.s3()
        [model] = s3.list_objects_v2(Bucket="testbed-interleave")["Contents"]
        assert model["ETag"].endswith('-4"')
        s3.put_object(Bucket="testbed-interleave", Key=model["Key"], Body=bytes(model["Size"]))
        failed = interleave(cluster, "model:4", check=False)
        assert failed.returncode != 0 and "differs" in failed.stderr
