//! The proxy variables, and the guard behind a proxy.

use holdfast_remote::{HttpClient, OutboundGuard};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use crate::network::{FakeNetwork, PROXY, accept, get, response};

const WITH_PASSWORD: &str = "http://me:p%40ss@10.9.9.9:3128/";

#[tokio::test]
async fn loopback_and_no_proxy_are_direct_and_never_see_the_password() {
    let no_proxy =
        "Corp.test, .sub.test,*.star.test port.test:81,,10.1.0.0/16,fd00::80,[fd00::2]:81";
    let direct = "localhost 127.0.0.9 [::1] [::ffff:127.0.0.1] 0.0.0.0 corp.test a.CORP.test \
                  a.sub.test a.star.test port.test:81 10.1.2.3 [fd00::80] [fd00::2]:81";
    let proxied = "xcorp.test sub.test port.test 10.2.0.1 [fd00::2] localhost.test unknown";
    for (hosts, is_proxied) in [(direct, false), (proxied, true)] {
        for host in hosts.split(' ') {
            let network = FakeNetwork::new(accept);
            let env = [("HTTP_PROXY", ""), ("http_proxy", WITH_PASSWORD), ("NO_PROXY", no_proxy)];
            let url = format!("http://{host}/a");
            assert_eq!(get(&HttpClient::new(network.connector(&env)), &url).await, Ok(200));
            let head = network.requests.lock().remove(0);
            assert_eq!(network.dialed.lock()[0] == PROXY, is_proxied, "{host}");
            assert_eq!(head.contains(&url), is_proxied, "{head}");
            assert_eq!(head.contains("Basic bWU6cEBzcw=="), is_proxied, "{head}");
        }
    }
}

#[tokio::test]
async fn errors_name_the_variable_and_not_the_password() {
    let network = FakeNetwork::new(|_| response(407, "", ""));
    for (name, url) in [("HTTP_PROXY", "http://a.test"), ("HTTPS_PROXY", "https://a.test")] {
        for (value, cause) in [
            (WITH_PASSWORD, "407"),
            ("socks5://me:p%40ss@b:1", "the form"),
            ("b:99999", "the form"),
        ] {
            let http = HttpClient::new(network.connector(&[(name, value)]));
            let error = get(&http, url).await.unwrap_err();
            assert!([name, cause, "NO_PROXY"].iter().all(|it| error.contains(it)), "{error}");
            assert!(!error.contains("p%40ss"), "{error}");
            assert_eq!(get(&http, "http://localhost").await, Ok(407));
        }
    }
}

#[tokio::test]
async fn the_guard_applies_to_the_server_and_not_to_the_proxy() {
    let network = FakeNetwork::new(accept);
    let connector = network.connector(&[("HTTP_PROXY", WITH_PASSWORD), ("HTTPS_PROXY", PROXY)]);
    let guarded = |list| connector.clone().with_guard(OutboundGuard::read(list).unwrap());
    let open = HttpClient::new(guarded(""));
    let narrow = HttpClient::new(guarded("10.0.0.0/24"));
    let forbidden = "169.254.7.7 169.254.7.7. 0xa9fe0707 [fe80::1] mixed.test METADATA.";
    for (http, hosts) in [(&open, forbidden), (&narrow, "10.0.1.1 unknown")] {
        for host in hosts.split(' ') {
            for scheme in ["http", "https"] {
                get(http, &format!("{scheme}://{host}")).await.unwrap_err();
                assert!(network.dialed.lock().is_empty(), "{host}");
            }
        }
    }
    assert_eq!(get(&open, "http://unknown").await, Ok(200));
    assert_eq!(get(&narrow, "http://mixed.test").await, Ok(200));
    let requests = network.requests.lock();
    assert!(requests[1].starts_with("CONNECT 10.0.0.1:80 ") && requests[1].contains("Basic"));
    assert!(requests[2].contains("host: mixed.test") && !requests[2].contains("Basic"));
}

#[tokio::test]
async fn random_variables_never_cut_off_loopback() {
    let pieces: Vec<_> =
        "http://|a.test|10.0.0.1|:|80|@|[|]|::1|/|%|*|.|,| |é|\n".split('|').collect();
    let mut random = StdRng::seed_from_u64(56);
    let mut text = || -> String {
        (0..random.random_range(0..7))
            .map(|_| pieces[random.random_range(0..pieces.len())])
            .collect()
    };
    for _ in 0..2000 {
        let network = FakeNetwork::new(accept);
        let connector = network.connector(&[("HTTP_PROXY", &text()), ("NO_PROXY", &text())]);
        assert!(connector.connect(&"http://127.0.0.1".parse().unwrap()).await.is_ok());
        assert_eq!(*network.dialed.lock(), ["127.0.0.1"]);
        for url in ["http://a.test", "http://10.0.0.1"] {
            let error = connector.connect(&url.parse().unwrap()).await.err();
            assert!(error.is_none_or(|error| error.contains("HTTP_PROXY")));
        }
    }
}
