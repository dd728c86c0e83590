//! Encryption when it cannot work: without a root key, or with invalid rules.

use holdfast_s3_gateway::config::DefaultEncryption;

use crate::support::{Call, Harness};

const RULE: &str = "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault>\
                    <SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule>\
                    </ServerSideEncryptionConfiguration>";

/// INV-CRYPT-4. This store has no root key.
#[tokio::test]
async fn a_cluster_default_that_cannot_be_met_stores_nothing() {
    let harness = Harness::with(|config| config.encryption.default = DefaultEncryption::Kms);
    Call::new("PUT", "/bkt").send(&harness).await.ok();
    assert_eq!(Call::new("PUT", "/bkt/k").body("x").send(&harness).await.status, 503);
    assert_eq!(Call::new("HEAD", "/bkt/k").send(&harness).await.status, 404);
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
