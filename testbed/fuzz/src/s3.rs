//! Sends each field of an input as a request to a new gateway, over a pipe in memory.

use std::{convert::Infallible, error::Error, sync::Arc, time::Duration};

use futures::{FutureExt as _, future::BoxFuture};
use holdfast_engine_api::settings::REPLICA_WRITERS;
use holdfast_s3_gateway::{GatewayConfig, GatewayService, TrustedProxies, activity::ClientAddress};
use holdfast_services::{RootCredentials, Services, ServicesConfig};
use holdfast_types::seam::{ManualClock, SeededRandom};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{
    input::fields,
    s3_request::{ACCESS_KEY, DATE, SECRET_KEY, TextRequest},
    store::StubStore,
};

/// Opens the bucket `pub`, and no other, to anonymous clients.
const POLICY: &str = r#"{"Statement": {"Effect": "Allow", "Principal": "*",
    "Action": ["s3:GetObject", "s3:PutObject*", "s3:ListBucket"],
    "Resource": ["arn:aws:s3:::pub", "arn:aws:s3:::pub/*"]}}"#;

/// An anonymous client can write only to the public bucket. A request counts as accepted if it
/// gets as far as the comparison of signatures.
pub(crate) fn send_anonymous(input: &[u8]) -> bool {
    let store = StubStore::default();
    store.settings.lock().texts.insert("policy".to_owned(), POLICY.to_owned());
    let is_accepted = send_all(&store, input, |_| {}, "SignatureDoesNotMatch");
    assert!(store.written.lock().iter().all(|bucket| bucket == "pub"));
    is_accepted
}

/// The store keeps no parts, so `NoSuchUpload` counts as accepted.
pub(crate) fn send_signed(input: &[u8]) -> bool {
    let store = StubStore::default();
    store.settings.lock().texts.insert(REPLICA_WRITERS.to_owned(), ACCESS_KEY.to_owned());
    send_all(&store, input, TextRequest::sign, "NoSuchUpload")
}

/// No request causes an internal error. Returns whether the first one succeeded or had `code`.
fn send_all(store: &StubStore, input: &[u8], sign: fn(&mut TextRequest), code: &str) -> bool {
    holdfast_blocking::simulate();
    store.settings.lock().id.0 = 1;
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let gateway = gateway(store);
        let mut is_accepted = None;
        for mut request in fields::<4>(input).into_iter().filter_map(TextRequest::parse) {
            sign(&mut request);
            let response = exchange(|it| gateway.handle(it), request, 1 + input.len() % 5).await;
            let response = response.expect("the gateway responds");
            let status = response.get(9..12).unwrap_or_default();
            assert!(status != "500", "{response}");
            is_accepted.get_or_insert(status.starts_with(['2', '3']) || response.contains(code));
        }
        is_accepted == Some(true)
    })
}

fn gateway(store: &StubStore) -> GatewayService {
    let seconds = holdfast_sigv4::date::parse(DATE).expect("a date");
    let clock = Arc::new(ManualClock::at(seconds as u64 * 1_000_000));
    let random = Arc::new(SeededRandom::new(1));
    let mut config = GatewayConfig::new(clock.clone(), random.clone());
    config.tls = true;
    config.ignored_acls = holdfast_s3_gateway::IgnoredAcls::OnRequest;
    config.owner.id = "owner".to_owned();
    config.domains = vec!["s3.test".to_owned()];
    config.website_domain = Some("web.test".to_owned());
    config.cors_origins = vec!["https://*.test".to_owned()];
    config.trusted_proxies = TrustedProxies::read("127.0.0.0/8").expect("a network");
    let shared = ServicesConfig::new(RootCredentials::new(ACCESS_KEY, SECRET_KEY), clock, random);
    holdfast_s3_gateway::service(Services::new(Arc::new(store.clone()), &shared), config)
}

/// Sends the body in `pieces`, so that parsers must resume in the middle of a line. Returns `None`
/// if the response does not begin in time.
pub(crate) async fn exchange<'a, B>(
    handle: impl Fn(http::Request<Incoming>) -> BoxFuture<'a, http::Response<B>>,
    mut request: TextRequest,
    pieces: usize,
) -> Option<String>
where
    B: http_body::Body + 'static,
    B::Error: Into<Box<dyn Error + Send + Sync>>,
{
    let (mut client, server) = tokio::io::duplex(1 << 20);
    let service = service_fn(|mut request: http::Request<Incoming>| {
        request.extensions_mut().insert(ClientAddress([127, 0, 0, 1].into()));
        handle(request).map(Ok::<_, Infallible>)
    });
    let serve = async {
        let mut builder = http1::Builder::new();
        builder.keep_alive(false).half_close(true);
        let connection = builder.serve_connection(TokioIo::new(server), service);
        // The time is virtual. The response to a request that listens for events never ends.
        tokio::time::timeout(Duration::from_secs(30), connection).await.is_ok()
    };
    let send = async {
        client.write_all(&request.head()).await?;
        for piece in request.body.chunks(request.body.len() / pieces + 1) {
            client.write_all(piece).await?;
            tokio::task::yield_now().await;
        }
        client.shutdown().await
    };
    let (_, has_ended) = tokio::join!(send, serve);
    let mut response = Vec::new();
    client.read_to_end(&mut response).await.expect("it is in memory");
    (has_ended || !response.is_empty()).then(|| String::from_utf8_lossy(&response).into_owned())
}
