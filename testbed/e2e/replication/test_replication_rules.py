"""Replication rules at the source: their XML, what they select, and the status of a version."""

import random
import re

import pytest
from botocore.exceptions import ClientError
from harness import shared, until
from support.replication import Pair, replicate, versions, wait_equal, wait_replicated
from support.sse import SSE_C

ON = {"Status": "Enabled"}
OFF = {"Status": "Disabled"}
RED = {"Key": "color", "Value": "red"}

MC_XML = (
    "<ReplicationConfiguration><Rule><ID>mc</ID><Status>Enabled</Status><Priority>0</Priority>"
    "<DeleteMarkerReplication><Status>Enabled</Status></DeleteMarkerReplication>"
    "<DeleteReplication><Status>Enabled</Status></DeleteReplication>"
    "<Destination><Bucket>arn:aws:s3:::{}</Bucket></Destination>"
    "<Filter><Prefix>a&amp;b</Prefix><And></And><Tag></Tag></Filter></Rule><Role></Role></ReplicationConfiguration>"
)


def rule(bucket, name, priority, selection, markers=OFF):
    destination = {"Bucket": f"arn:aws:s3:::{bucket}"}
    return dict(ON, ID=name, Priority=priority, Filter=selection, Destination=destination) | {
        "DeleteMarkerReplication": markers
    }


def put_rules(s3, bucket, *rules):
    s3.put_bucket_replication(Bucket=bucket, ReplicationConfiguration={"Role": "", "Rules": list(rules)})


def put_xml(s3, bucket, xml):
    def replace(params, **_):
        params["body"] = xml.encode()

    s3.meta.events.register_first("before-call.s3.PutBucketReplication", replace)
    try:
        put_rules(s3, bucket)
    finally:
        s3.meta.events.unregister("before-call.s3.PutBucketReplication", replace)


def status_of(s3, bucket, key, **options):
    return s3.head_object(Bucket=bucket, Key=key, **options).get("ReplicationStatus")


def test_filters_and_priorities_select_versions_and_markers(pair):
    bucket = pair.replicated_bucket()
    s3, remote = (cluster.s3() for cluster in pair)
    wait_replicated(pair.source, bucket)
    rules = [
        rule(bucket, "docs", 1, {"Prefix": "docs/"}, markers=ON),
        rule(bucket, "kept", 2, {"Prefix": "docs/kept"}),
        rule(bucket, "red", 3, {"And": {"Prefix": "img/", "Tags": [RED]}}),
        rule(bucket, "off", 4, {"Tag": RED}) | OFF,
    ]
    put_rules(s3, bucket, *rules)
    stored = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"]
    assert [{name: it[name] for name in rules[0]} for it in stored] == rules
    for key in ("docs/a", "docs/kept", "img/plain", "img/later"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x")
    for key in ("img/red", "other"):
        s3.put_object(Bucket=bucket, Key=key, Body=b"x", Tagging="color=red")
    s3.put_object_tagging(Bucket=bucket, Key="img/later", Tagging={"TagSet": [RED]})
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "docs/a"}, {"Key": "docs/kept"}]})
    wait_replicated(pair.source, bucket)
    assert [it[0] for it in versions(remote, bucket)] == ["docs/a", "docs/a", "docs/kept", "img/later", "img/red"]

    s3.copy_object(Bucket=bucket, Key="copy", CopySource=f"{bucket}/img/red")
    assert [status_of(s3, bucket, key) for key in ("img/red", "img/plain", "copy")] == ["COMPLETED", None, None]
    s3.delete_object_tagging(Bucket=bucket, Key="img/red")
    s3.delete_object(Bucket=bucket, Key="img/later", VersionId=versions(remote, bucket)[3][1])
    wait_replicated(pair.source, bucket)
    assert remote.get_object_tagging(Bucket=bucket, Key="img/red")["TagSet"] == []
    assert status_of(remote, bucket, "img/later") == "REPLICA", "S3's rules send no permanent deletes"


def test_bad_rules_are_refused_with_their_cause(pair):
    bucket = pair.replicated_bucket()
    s3 = pair.source.s3()
    xml = MC_XML.format(bucket)
    put_xml(s3, bucket, xml)
    [one] = re.findall("<Rule>.*</Rule>", xml)
    for old, new, cause in [
        (bucket, "other", "adminctl replicate add"),
        (one, "", "1 to 1000 rules"),
        (one, one + one.replace(">0<", ">1<"), "have the ID"),
        (one, one + one.replace(">mc<", ">2<"), "different priorities"),
        ("Enabled", "enabled", "Enabled or Disabled"),
        (">0<", ">1,000<", "Priority"),
        ("<Filter>", "<Filter>tmp/", "has text"),
        ("<And>", "<And><Prefix>c</Prefix>", "conflicting Prefix"),
        ("<And>", "<Tag/><And>", "more than one Tag"),
        ("</Bucket>", "</Bucket><Metrics/>", "Metrics.* not implemented"),
    ]:
        with pytest.raises(ClientError) as refused:
            put_xml(s3, bucket, xml.replace(old, new))
        assert re.search(cause, str(refused.value.response["Error"]))
    [stored] = s3.get_bucket_replication(Bucket=bucket)["ReplicationConfiguration"]["Rules"]
    assert stored["Filter"] == {"Prefix": "a&b"}


def test_damaged_xml_is_stored_or_refused(pair):
    bucket = pair.replicated_bucket()
    s3 = pair.source.s3()
    chance = random.Random(1)
    statuses = set()
    for _ in range(150):
        pieces = re.findall(r"<\w+>[^<]*</\w+>|<[^>]*>", MC_XML.format(bucket))
        pieces[chance.randrange(len(pieces))] = chance.choice([*pieces, "", "&", "\0", "<And>" * 99])
        try:
            put_xml(s3, bucket, "".join(pieces))
            response = s3.get_bucket_replication(Bucket=bucket)
        except ClientError as error:
            response = error.response
        statuses.add(response["ResponseMetadata"]["HTTPStatusCode"])
    assert statuses == {200, 400, 501}


def test_rules_need_versioning(pair):
    bucket = pair.replicated_bucket()
    s3 = pair.source.s3()
    suspension = {"Bucket": bucket, "VersioningConfiguration": {"Status": "Suspended"}}
    with pytest.raises(ClientError, match=r"InvalidBucketState.*replication rules"):
        s3.put_bucket_versioning(**suspension)
    assert s3.delete_bucket_replication(Bucket=bucket)["ResponseMetadata"]["HTTPStatusCode"] == 204
    with pytest.raises(ClientError, match="ReplicationConfigurationNotFoundError"):
        s3.get_bucket_replication(Bucket=bucket)
    s3.put_bucket_versioning(**suspension)
    with pytest.raises(ClientError, match="enable the bucket's versioning"):
        put_rules(s3, bucket, rule(bucket, "all", 1, {}))


def test_a_forced_delete_stays_local(pair):
    bucket = pair.replicated_bucket()
    s3, remote = (cluster.s3() for cluster in pair)
    s3.put_object(Bucket=bucket, Key="dir/a", Body=b"x")
    wait_equal(s3, remote, bucket)
    forced = {"x-minio-force-delete": "true"}
    s3.meta.events.register("before-call.s3.DeleteObject", lambda params, **_: params["headers"].update(forced))
    s3.delete_object(Bucket=bucket, Key="dir/")
    wait_replicated(pair.source, bucket)
    assert (len(versions(s3, bucket)), len(versions(remote, bucket))) == (0, 1)


@pytest.fixture
def tls_pair(pair):
    with shared(1, 1, tls=True) as source:
        yield Pair(source, pair.destination)


def test_sse_c_is_refused_unless_it_is_excluded(tls_pair):
    bucket = tls_pair.replicated_bucket("--prefix", "docs/")
    s3 = tls_pair.source.s3()
    s3.put_object(Bucket=bucket, Key="local", Body=b"x", **SSE_C)
    s3.put_object(Bucket=bucket, Key="plain", Body=b"x")
    copy = {"CopySource": f"{bucket}/plain"}
    for write, options in [(s3.put_object, {}), (s3.create_multipart_upload, {}), (s3.copy_object, copy)]:
        with pytest.raises(ClientError, match="--exclude-sse-c"):
            write(Bucket=bucket, Key="docs/a", **options, **SSE_C)
    replicate(*tls_pair, bucket, "--prefix", "docs/", "--exclude-sse-c")
    s3.put_object(Bucket=bucket, Key="docs/a", Body=b"x", **SSE_C)
    assert status_of(s3, bucket, "docs/a", **SSE_C) is None


def test_changes_during_an_outage_survive_a_kill_of_the_source(own_pair):
    source, destination = own_pair
    bucket = own_pair.new_bucket(ObjectLockEnabledForBucket=True)
    replicate(source, destination, bucket)
    s3 = source.s3()
    held = {"Bucket": bucket, "Key": "held"}
    held["VersionId"] = s3.put_object(**held, Body=b"x", ObjectLockLegalHoldStatus="ON")["VersionId"]
    wait_replicated(source, bucket)
    destination.fault("kill-node", 1)
    s3.put_object_legal_hold(**held, LegalHold={"Status": "OFF"})
    s3.delete_object(**held)
    s3.put_object(Bucket=bucket, Key="new", Body=b"x")
    assert status_of(s3, bucket, "new") == "PENDING"
    assert source.ask("events", "status") == []
    source.fault("kill-node", 1)
    source.start(1)
    destination.start(1)
    wait_equal(s3, destination.s3(), bucket)
    until("the version should be completed", lambda: status_of(s3, bucket, "new") == "COMPLETED")
