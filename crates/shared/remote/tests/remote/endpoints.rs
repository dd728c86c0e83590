//! The S3 client with several endpoints, and with the bucket in the host name.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_remote::{
    HttpClient,
    s3::{PooledClient, S3Call, S3Endpoint, ServerRole},
};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::seam::ManualClock;
use http::Method;

use crate::network::{FakeNetwork, accept};

fn endpoint(host: &str, clock: Arc<ManualClock>) -> S3Endpoint {
    let keys = Credentials { access_key: "a".into(), secret_key: "b".into(), region: "r".into() };
    S3Endpoint::new(&format!("http://{host}"), keys, clock).unwrap()
}

#[tokio::test]
async fn a_failed_endpoint_is_avoided_and_tried_again_later() {
    let network =
        FakeNetwork::new(
            |head| if head.contains("down.test") { String::new() } else { accept(head) },
        );
    let clock = Arc::new(ManualClock::default());
    let hosts = ["down.test", "a.test", "b.test"];
    let endpoints = hosts.map(|host| endpoint(host, clock.clone())).into();
    let http = HttpClient::new(network.connector(&[]));
    let client = PooledClient::with_endpoints(http, endpoints, ServerRole::Destination);
    for _ in 0..2 {
        for _ in 0..12 {
            client.fetch(&S3Call::new(Method::GET, "/bucket"), Bytes::new()).await.unwrap();
        }
        let requests = std::mem::take(&mut *network.requests.lock());
        let [down, a, b] = hosts.map(|host| requests.iter().filter(|it| it.contains(host)).count());
        assert!(down == 1 && a >= 4 && b >= 4, "{down} {a} {b}");
        clock.advance_micros(60_000_000);
    }
}

#[test]
fn a_virtual_hosted_request_is_signed_for_the_host_of_its_bucket() {
    let mut hosted = endpoint("s3.test", Arc::default());
    hosted.is_virtual_hosted = true;
    let signed = |endpoint: &S3Endpoint, path| {
        let request = endpoint.signed(&Method::GET, (path, &[]), &[], "hash").body(()).unwrap();
        (request.uri().clone(), request.headers().clone())
    };
    for (path, host, sent) in
        [("/b//k/", "b.s3.test", "//k/"), ("/b", "b.s3.test", "/"), ("/", "s3.test", "/")]
    {
        assert_eq!(signed(&hosted, path), signed(&endpoint(host, Arc::default()), sent));
    }
}
