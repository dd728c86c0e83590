//! Encryption when it cannot work: below cluster level 2, or without a root key.

use holdfast_engine::Knobs;
use holdfast_engine_api::ObjectStore as _;
use holdfast_memory_cluster::Cluster;
use holdfast_s3_gateway::{GatewayConfig, config::DefaultEncryption};
use holdfast_types::{ClusterLevel, seam::ManualClock};

use crate::support::{Call, Harness, now};

const RULE: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
                    <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
                    </ServerSideEncryptionConfiguration>";

async fn with_bucket(level: ClusterLevel, change: impl FnOnce(&mut GatewayConfig)) -> Harness {
    let harness = Harness::at_level(level, change);
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    harness
}

fn with_customer_key(call: Call) -> Call {
    call.header("x-amz-server-side-encryption-customer-algorithm", "AES256")
        .header("x-amz-server-side-encryption-customer-key", &format!("{}=", "A".repeat(43)))
        .header("x-amz-server-side-encryption-customer-key-md5", "cLyPS3KoaSFGi/joRB3OUQ==")
}

/// A node of level 3 could not read the object. The refusal leaves the upload open.
#[tokio::test]
async fn completion_needs_the_customer_key_below_level_4() {
    let harness = with_bucket(ClusterLevel::POOLS, |config| config.tls = true).await;
    let created = with_customer_key(Call::new("POST", "/bkt/k?uploads")).send(&harness).await;
    let upload = format!("/bkt/k?uploadId={}", created.ok().tag("UploadId"));
    let part = Call::new("PUT", &format!("{upload}&partNumber=1")).body("x");
    let part = with_customer_key(part).send(&harness).await;
    let xml = format!(
        "<CompleteMultipartUpload><Part><PartNumber>1</PartNumber><ETag>{}</ETag></Part>\
         </CompleteMultipartUpload>",
        part.ok().header("etag")
    );
    let complete = || Call::new("POST", &upload).body(xml.clone());
    complete().send(&harness).await.refused(501, "NotImplemented");
    with_customer_key(complete()).send(&harness).await.ok();
}

/// A node of the previous release would serve the ciphertext.
#[tokio::test]
async fn nothing_is_encrypted_below_level_2() {
    let harness = with_bucket(ClusterLevel::FIRST, |config| config.tls = true).await;
    for call in [
        Call::new("PUT", "/bkt/k").header("x-amz-server-side-encryption", "AES256"),
        with_customer_key(Call::new("PUT", "/bkt/k")),
        with_customer_key(Call::new("POST", "/bkt/k?uploads")),
        Call::new("PUT", "/bkt?encryption").body(RULE),
    ] {
        let answer = call.send(&harness).await;
        answer.refused(501, "NotImplemented");
        assert!(answer.text().contains("adminctl level raise"), "{}", answer.text());
    }
}

/// INV-CRYPT-4. These stores have no root key.
#[tokio::test]
async fn a_cluster_default_that_cannot_be_met_stores_nothing_unless_it_waits_for_the_level() {
    for (level, waits_for_level, status) in [
        (ClusterLevel::FIRST, true, 200),
        (ClusterLevel::FIRST, false, 501),
        (ClusterLevel::VERSIONS, true, 503),
    ] {
        let change = |config: &mut GatewayConfig| {
            config.encryption.default = DefaultEncryption::Kms;
            config.encryption.waits_for_level = waits_for_level;
        };
        let harness = with_bucket(level, change).await;
        assert_eq!(Call::new("PUT", "/bkt/k").body("x").send(&harness).await.status, status);
        let is_stored = Call::new("HEAD", "/bkt/k").send(&harness).await.status == 200;
        assert_eq!(is_stored, status == 200);
    }
}

/// INV-CRYPT-4. The second engine starts without knowing the level, and has no root key.
#[tokio::test]
async fn a_node_that_has_not_read_the_level_yet_stores_no_plaintext() {
    let cluster = Cluster { level: ClusterLevel::FIRST, ..Cluster::new(4, 1) };
    let engine = |seed| cluster.engine(None, seed, Knobs { background: false, ..Knobs::default() });
    let first = engine(1);
    first.store_level(ClusterLevel::VERSIONS).await.unwrap();
    first.store.create_bucket("bkt", "").await.unwrap();
    let change = |config: &mut GatewayConfig| {
        config.encryption.default = DefaultEncryption::Kms;
        config.encryption.waits_for_level = true;
    };
    let clock = ManualClock::at(now() * 1_000_000);
    let harness = Harness::over(engine(2).store.clone(), clock, change, |_| {});
    assert_eq!(Call::new("PUT", "/bkt/k").body("x").send(&harness).await.status, 503);
}

#[tokio::test]
async fn invalid_bucket_rules_are_refused() {
    let harness = Harness::with_bucket().await;
    let with_key = "</SSEAlgorithm><KMSMasterKeyID>a</KMSMasterKeyID>";
    for (good, bad, code) in [
        ("AES256", "AES192", "MalformedXML"),
        ("</Rule>", "</Rule><Rule></Rule>", "MalformedXML"),
        ("</SSEAlgorithm>", with_key, "InvalidArgument"),
    ] {
        let call = Call::new("PUT", "/bkt?encryption").body(RULE.replace(good, bad));
        call.send(&harness).await.refused(400, code);
    }
    let stored = Call::new("GET", "/bkt?encryption").send(&harness).await;
    stored.refused(404, "ServerSideEncryptionConfigurationNotFoundError");
}
