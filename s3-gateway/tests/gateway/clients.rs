//! Goal: what SDKs and tools send by default is served. The story: aws-cli 2.35.6 began to send a header with every copy, which was
//! refused as unknown, so that no `cp`, `mv` and `sync` between buckets worked. Method: their requests as recorded, each
//! signed anew; what is asked for may lack, but nothing of the request may be refused.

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
        // Encoded already; the signer does it again.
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
