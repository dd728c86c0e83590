//! Goal: no XML makes a reader panic, or grows without bound on its way to s3s. Method: bodies of requests, changed at
//! random. `HOLDFAST_FUZZ_ROUNDS=10000000` goes on for long.

use bytes::Bytes;
use holdfast_types::mutant::{Mutants, rounds};

use super::schema;
use crate::extra_checksums::{for_s3s, restore_xml};

#[test]
fn harmful_xml() {
    let samples = [
        "<?xml version=\"1.0\"?>\n<Delete xmlns=\"x\"><Object><Key>a&amp;b</Key></Object><!-- c --></Delete>",
        "<CompleteMultipartUpload><Part><ChecksumXXHASH3>v</ChecksumXXHASH3></Part></CompleteMultipartUpload>",
        "<CompleteMultipartUpload><Part><ChecksumSHA512>a</ChecksumSHA512><ETag/></Part></CompleteMultipartUpload>",
        "<s3:Tagging><![CDATA[x]]><TagSet><Tag><Key>k</Key></Tag></TagSet></s3:Tagging>",
    ];
    let samples = samples.map(|text| text.as_bytes().to_vec());
    let mutants = Mutants::new(1);
    for round in 0..rounds("xml", 10_000) {
        let xml = Bytes::from(mutants.next(&samples));
        let reported = for_s3s(xml.clone());
        assert!(reported.len() <= 2 * xml.len(), "round {round}: {xml:?}");
        let _ = (schema::check(&reported), schema::is_empty(&reported));
        let _ = std::str::from_utf8(&reported).map(restore_xml);
    }
}
