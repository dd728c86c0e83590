//! The S3 client with buckets in another region.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_remote::{
    HttpClient,
    s3::{PooledClient, S3Call, S3Endpoint, ServerRole},
};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::seam::ManualClock;
use http::Method;

use crate::network::{FakeNetwork, accept, response};

fn by_bucket(head: &str) -> String {
    match head.split(' ').nth(1).unwrap() {
        _ if head.contains("/eu-west-1/s3/") => accept(head),
        "/header" => response(301, "x-amz-bucket-region: eu-west-1\r\n", ""),
        "/body" => response(400, "", "<Error><Region>eu-west-1</Region></Error>"),
        _ => response(301, "x-amz-bucket-region: elsewhere.test/\r\n", ""),
    }
}

#[tokio::test]
async fn the_region_of_each_bucket_is_learnt_once() {
    let aws = "s3.eu-west-1.amazonaws.com";
    for (host, regional) in
        [("a.test", "a.test"), ("s3.amazonaws.com", aws), ("s3.us-east-1.amazonaws.com", aws)]
    {
        let network = FakeNetwork::new(by_bucket);
        let keys = Credentials {
            access_key: "a".into(),
            secret_key: "b".into(),
            region: "us-east-1".into(),
        };
        let endpoint =
            S3Endpoint::new(&format!("http://{host}"), keys, Arc::new(ManualClock::default()));
        let http = HttpClient::new(network.connector(&[]));
        let client = Arc::new(PooledClient::new(http, endpoint.unwrap(), ServerRole::Source));
        for (path, count) in
            [("/header", 2), ("/header/key", 1), ("/body", 2), ("/body", 1), ("/bad", 1)]
        {
            let client = client.clone();
            let call = S3Call::new(Method::GET, path);
            // Spawning also proves that the client can be shared between threads.
            let fetched = tokio::spawn(async move { client.fetch(&call, Bytes::new()).await });
            let is_ok = fetched.await.unwrap().is_ok();
            let requests = std::mem::take(&mut *network.requests.lock());
            assert_eq!((is_ok, requests.len()), (path != "/bad", count), "{path}");
            assert!(requests[count - 1].contains(if is_ok { regional } else { host }));
        }
    }
}
