//! Replays the recorded default requests of SDKs and tools, with new signatures. The resource may
//! be missing, but no header or parameter may be refused. Regression test: aws-cli 2.35.6 added a
//! header to every copy, which was refused as unknown and broke `cp`, `mv` and `sync` between
//! buckets.

use crate::support::{Call, Harness, put};

const RECORDED: &str = include_str!("data/requests.txt");

#[tokio::test]
async fn default_requests_are_served() {
    let mut client = "";
    for line in RECORDED.lines() {
        if let Some(name) = line.strip_prefix("# ") {
            client = name;
            continue;
        }
        let harness = Harness::with_bucket().await;
        put(&harness, "/bkt/k", b"v").await.ok();
        let mut fields = line.split('\t');
        let request = fields.next().unwrap_or_default();
        let (method, target) = request.split_once(' ').expect("a request line");
        let mut call = Call::new(method, target);
        // The recording is already percent-encoded, and the signer encodes again.
        for (_, value) in &mut call.query {
            *value = value.replace("%2F", "/");
        }
        for header in fields.next().unwrap_or_default().split('|').filter(|text| !text.is_empty()) {
            let (name, value) = header.split_once(": ").expect("a header");
            call = call.header(name, value);
        }
        let body = fields.next().unwrap_or_default().replace("\\n", "\n");
        let answer = call.body(body).send(&harness).await;
        let code = answer.tag("Code");
        let lacks = ["NoSuchUpload", "NoSuchBucket", "BucketNotEmpty"].contains(&code.as_str());
        let served = answer.status < 300 || lacks || (method == "HEAD" && answer.status == 404);
        assert!(served, "{client}: {line}\n{} {}", answer.status, answer.text());
    }
}
