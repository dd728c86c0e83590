"""The audit log says who did what, whether he might, and what decided that."""

import json
import subprocess
from pathlib import Path

import boto3
import pytest
from botocore.exceptions import ClientError
from harness import TIMEOUT, client, shared, until

READERS = {
    "Version": "2012-10-17",
    "Statement": [
        {"Sid": "Read", "Effect": "Allow", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::audited/*"},
        {"Sid": "Keep", "Effect": "Deny", "Action": "s3:DeleteObject", "Resource": "arn:aws:s3:::audited/*"},
    ],
}
PUBLIC = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::audited/public"}
OWN = "arn:aws:s3:::audited/own"
READS = 'statement 1 "Read" of readers allows it'
SECRET = "ann's secret key"
REFUSED = 25  # Requests of strangers, of which ten have lines.


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    """A node with an audit log, a bucket with two objects, one of them public, and ann, who may read and not delete."""
    folder = tmp_path_factory.mktemp("audit")
    (folder / "policy").write_text(json.dumps(READERS))
    (folder / "secret").write_text(SECRET)
    with shared(1, 4, env={"HOLDFAST_AUDIT_FILE": "audit.jsonl"}) as made:
        s3 = made.s3(1)
        s3.create_bucket(Bucket="audited")
        for key in ("own", "public"):
            s3.put_object(Bucket="audited", Key=key, Body=b"x")
        s3.put_bucket_policy(Bucket="audited", Policy=json.dumps({"Version": "2012-10-17", "Statement": PUBLIC}))
        made.adminctl("policy", "set", "readers", folder / "policy")
        made.adminctl("user", "add", "ann", "--policy", "readers", "--password-file", folder / "secret")
        yield made


def lines(cluster):
    file = Path(cluster.facts["nodes"][0]["dir"]) / "audit.jsonl"
    return [json.loads(line) for line in file.read_text().splitlines()]


def reported(cluster, name, value):
    """The line that has a value, once its request has ended."""
    return until("the log should have it", lambda: [one for one in lines(cluster) if one.get(name) == value])[0]


def decided(cluster, answer):
    """What the log says was decided about a request."""
    line = reported(cluster, "request_id", answer["ResponseMetadata"]["RequestId"])
    return {name: line[name] for name in ("identity", "user", "decision", "action", "resource", "why")}


def fetched(url):
    """The status and the id of a request without a signature of its own."""
    command = ["curl", "-sS", "-o", "/dev/null", "-w", "%{http_code} %header{x-amz-request-id}", url]
    return subprocess.run(command, capture_output=True, text=True, check=True, timeout=TIMEOUT).stdout.split()


def test_root_and_users_are_told_with_the_statement_that_decided(cluster):
    """Root, and a user whom one statement lets read and another keeps from deleting. `policy explain` says the same."""
    root = cluster.s3(1).get_object(Bucket="audited", Key="own")
    asked = {"action": "s3:GetObject", "resource": OWN}
    by_root = {"identity": "root", "user": cluster.facts["access_key"], "why": "root needs no policy"}
    assert decided(cluster, root) == {"decision": "allowed"} | asked | by_root

    ann = client(cluster.endpoints[0], "ann", SECRET)
    by_ann = {"identity": "user", "user": "ann"}
    read = decided(cluster, ann.get_object(Bucket="audited", Key="own"))
    assert read == {"decision": "allowed", "why": READS} | asked | by_ann
    with pytest.raises(ClientError) as error:
        ann.delete_object(Bucket="audited", Key="own")
    deleted = decided(cluster, error.value.response)
    assert (deleted["decision"], deleted["why"]) == ("refused", 'statement 2 "Keep" of readers denies it')
    for line in (read, deleted):
        question = ("--user", "ann", "--action", line["action"], "--resource", "audited/own")
        explained = cluster.ask("policy", "explain", *question)
        assert (explained["user"], explained["why"]) == ("ann", line["why"])


def test_those_who_do_not_sign_are_told_with_what_lets_them_in(cluster):
    """A stranger by the bucket's policy, and whoever has a URL that ann has signed as ann."""
    status, public = fetched(f"{cluster.endpoints[0]}/audited/public")
    line = reported(cluster, "request_id", public)
    assert (status, line["identity"], line["user"], line["decision"]) == ("200", "anonymous", "", "allowed")
    assert line["why"] == "statement 1 of the bucket's policy allows it"
    ann = client(cluster.endpoints[0], "ann", SECRET, signature_version="s3v4")
    url = ann.generate_presigned_url("get_object", Params={"Bucket": "audited", "Key": "own"})
    status, presigned = fetched(url)
    line = reported(cluster, "request_id", presigned)
    assert (status, line["identity"], line["user"], line["why"]) == ("200", "user", "ann", READS)


def test_each_key_of_a_bulk_delete_is_told(cluster):
    """Whoever looks for what became of an object finds it by its name, also what was refused."""
    keys = ["own", "public"]
    ann = client(cluster.endpoints[0], "ann", SECRET)
    answer = ann.delete_objects(Bucket="audited", Delete={"Objects": [{"Key": key} for key in keys]})
    line = reported(cluster, "request_id", answer["ResponseMetadata"]["RequestId"])
    refused = [part["resource"].partition("/")[2] for part in line["parts"] if part["decision"] == "refused"]
    assert refused == keys


def test_temporary_keys_are_told_with_their_user(cluster):
    """Who asks for such keys is in the log, and whose they are when they are used."""
    keys = {"aws_access_key_id": "ann", "aws_secret_access_key": SECRET}
    options = {"endpoint_url": cluster.endpoints[0], "region_name": "us-east-1"}
    sts = boto3.client("sts", **options, **keys)
    given = sts.assume_role(RoleArn="arn:aws:iam::123456789012:role/any", RoleSessionName="test")
    opened = reported(cluster, "operation", "AssumeRole")
    assert (opened["user"], opened["decision"], opened["action"]) == ("ann", "allowed", "sts:AssumeRole")
    names = {"AccessKeyId": "aws_access_key_id", "SecretAccessKey": "aws_secret_access_key"}
    names |= {"SessionToken": "aws_session_token"}
    session = {option: given["Credentials"][name] for name, option in names.items()}
    used = boto3.client("s3", **options, **session).get_object(Bucket="audited", Key="own")
    line = decided(cluster, used)
    assert (line["identity"], line["user"], line["why"]) == ("session", "ann", READS)


def test_strangers_do_not_fill_the_log(cluster):
    """Only the first of many refused requests have lines. The rest is a number, at the latest when the node stops."""
    for _ in range(REFUSED):
        assert fetched(f"{cluster.endpoints[0]}/audited/own")[0] == "403"
    cluster.fault("stop-node", 1)
    refused = [line for line in lines(cluster) if line.get("decision") == "refused" and line["identity"] == "anonymous"]
    counted = [line for line in lines(cluster) if "refused" in line]
    assert {line["client"] for line in counted} == {"127.0.0.1"}
    assert len(refused) + sum(line["refused"] for line in counted) == REFUSED
    assert len(refused) < REFUSED
