//! Reuse and replacement of connections.

use holdfast_remote::{HttpClient, HttpError};

use crate::network::{FakeNetwork, accept, get, request, response};

fn by_path(head: &str) -> String {
    head[5..8].parse().map(|status| response(status, "location: /200\r\n", "x")).unwrap_or_default()
}

#[tokio::test]
async fn a_connection_is_reused_until_its_server_is_unavailable() {
    let network = FakeNetwork::new(by_path);
    let http = HttpClient::new(network.connector(&[]));
    for (status, connections) in [(200, 1), (307, 1), (500, 1), (503, 1), (200, 2)] {
        assert_eq!(get(&http, &format!("http://a.test/{status}")).await, Ok(status));
        assert_eq!(network.dialed.lock().len(), connections);
    }
}

#[tokio::test]
async fn only_a_request_on_a_reused_connection_is_repeated() {
    let network = FakeNetwork::new(by_path);
    let http = HttpClient::new(network.connector(&[]));
    let crash = || request("http://a.test/crash");
    let crashes = || network.requests.lock().iter().filter(|it| it.contains("crash")).count();
    assert!(matches!(http.send(crash()).await, Err(HttpError::Broken(_))));
    assert_eq!(crashes(), 1);
    get(&http, "http://a.test/200").await.unwrap();
    assert!(matches!(http.send(crash()).await, Err(HttpError::Broken(_))));
    assert_eq!(crashes(), 3);
    get(&http, "http://a.test/200").await.unwrap();
    assert!(matches!(http.send_once(crash()).await, Err(HttpError::Stale(_))));
    assert_eq!(crashes(), 4);
    assert!(matches!(http.send(request("http://unknown/")).await, Err(HttpError::NotSent(_))));
}

#[tokio::test]
async fn a_silent_address_does_not_hide_the_next() {
    let network = FakeNetwork::new(accept);
    let http = HttpClient::new(network.connector(&[]));
    assert_eq!(get(&http, "http://half-down.test?a=b").await, Ok(200));
    assert!(network.requests.lock()[0].starts_with("GET /?a=b HTTP/1.1"));
}
