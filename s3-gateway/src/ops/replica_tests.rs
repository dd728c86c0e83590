//! Mutates the headers of replica writes and the XML of replication rules. Whatever is accepted
//! must mean the same after this cluster has written it again.

use holdfast_engine_api::{
    api::{Replica, ReplicaSender},
    meta::ObjectMeta,
};
use holdfast_types::{
    mutant::{CountingAllocator, fuzz_parser},
    replica::*,
};
use http::{HeaderMap, HeaderName, HeaderValue, Uri};
use s3s::S3Result;

use super::replica_headers::of_version;
use crate::{headers::replica, xml::replication};

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

const TARGET: &str = "/b/k?versionId=0b7e5a3c-1f2d-4e6a-9b8c-7d6e5f4a3b2c";

const TIMES: &[&str] = &[
    "2026-02-28T23:59:59.123456789Z",
    "1970-01-01T01:00:00+01:00",
    "2099-12-31T23:59:59.999999Z",
    "2016-12-31T23:59:60Z",
];

fn parse(uri: &Uri, headers: &HeaderMap) -> S3Result<(Replica, ObjectMeta)> {
    let sender = replica::sender(uri, headers, 1)?;
    let sent = replica::described(replica::version(uri)?, sender, headers)?;
    let meta = ObjectMeta {
        etag: sent.etag.clone().unwrap_or_default(),
        modified_micros: sent.modified_micros,
        times: replica::times(headers)?,
        owner: replica::owner(headers)?,
        ..ObjectMeta::default()
    };
    Ok((sent, meta))
}

/// Returns whether the request is accepted.
fn check_request(uri: &Uri, headers: &HeaderMap) -> bool {
    let parsed = parse(uri, headers);
    let parsed = parsed.inspect_err(|error| assert_eq!(error.code().as_str(), "InvalidArgument"));
    let Ok((sent, meta)) = parsed else { return false };
    let onward = of_version(&meta, sent.order, 7).into_iter();
    let onward: HeaderMap =
        onward.map(|(name, text)| (HeaderName::from_static(name), text.parse().unwrap())).collect();
    let uri = format!("/b/k?versionId={}", sent.version).parse().unwrap();
    let sender = ReplicaSender::Holdfast { read_micros: 7 };
    let expected = Replica { sender, single_part: None, source: 0, ..sent };
    assert_eq!(parse(&uri, &onward).unwrap(), (expected, meta));
    true
}

fn samples(texts: &[&str]) -> Vec<Vec<u8>> {
    texts.iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[test]
fn mutated_replica_headers_are_refused_or_can_be_sent_on() {
    let mut valid = HeaderMap::new();
    valid.insert(ORDER, HeaderValue::from_static(TIMES[0]));
    valid.insert(replica::STATUS, HeaderValue::from_static("REPLICA"));
    valid.insert("x-amz-server-side-encryption", HeaderValue::from_static("aws:kms"));
    let encrypted_etag = "0af".repeat(32);
    let others: [(_, &[&str]); 5] = [
        (EXACT_ORDER, &["0", "7238556057600000001", "18446744073709551615"]),
        (ETAG, &["d41d8cd98f00b204e9800998ecf8427e-2", &encrypted_etag]),
        (OWNER, &["YWxpY2U=", "w7xiZXI="]),
        (SINGLE_PART, &["none", "CRC32:AAAAAA==", "CRC64NVME:AAAAAAAAAAA="]),
        (replica::SOURCE, &["1", "18446744073709551615"]),
    ];
    let times = [ORDER, MODIFIED, READ_TIME, TAGS_TIME, ACL_TIME, RETENTION_TIME, LEGAL_HOLD_TIME];
    for (name, values) in times.map(|name| (name, TIMES)).into_iter().chain(others) {
        fuzz_parser(name, 5_000, &samples(values), |bytes| {
            let Ok(value) = HeaderValue::from_bytes(bytes) else { return false };
            let mut headers = valid.clone();
            headers.insert(name, value);
            check_request(&Uri::from_static(TARGET), &headers)
        });
    }
    let targets = samples(&[TARGET, "/b/k?uploadId=%C3%BC&versionId=null"]);
    fuzz_parser("replica versions", 5_000, &targets, |bytes| {
        Uri::try_from(bytes).is_ok_and(|uri| check_request(&uri, &valid))
    });
}

#[test]
fn mutated_replication_rules_are_refused_or_returned_as_they_are() {
    let rules = [
        "<Prefix>logs/ü &amp; &#x41;/of/all/the/days</Prefix><Priority>-2147483648</Priority>",
        "<ID>first</ID><Filter><And><Prefix>a/</Prefix><Tag><Key>team</Key><Value>red</Value></Tag>\
         <Tag><Key>&lt;</Key><Value/></Tag></And><Tag/></Filter>",
        "<DeleteReplication><Status>Enabled</Status></DeleteReplication><SourceSelectionCriteria>\
         <ReplicaModifications><Status>Enabled</Status></ReplicaModifications>\
         </SourceSelectionCriteria><!-- comment --><ID><![CDATA[<>]]></ID>",
    ];
    let documents = rules.map(|rule| {
        format!(
            "<ReplicationConfiguration><Role/><Rule><Status>Enabled</Status>{rule}<Destination>\
             <Bucket>arn:aws:s3:::copy</Bucket></Destination></Rule></ReplicationConfiguration>\n"
        )
    });
    assert!(replication::read(documents.concat().as_bytes()).is_err(), "rules were ignored");
    fuzz_parser("replication rules", 10_000, &documents.map(String::into_bytes), |xml| {
        let Ok(config) = replication::read(xml) else { return false };
        assert!(str::from_utf8(xml).is_ok(), "invalid bytes were replaced");
        assert_eq!(replication::read(replication::write(&config).as_bytes()).unwrap(), config);
        true
    });
}
