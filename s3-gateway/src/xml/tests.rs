//! Randomly mutated request bodies must not make an XML reader panic, or grow without limit before
//! they reach s3s. Set `HOLDFAST_FUZZ_ROUNDS=10000000` for a long run.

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
