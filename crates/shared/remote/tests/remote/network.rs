//! A network on which every address has the same scripted server.

use std::{io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_remote::{
    Connector, HttpClient, ProxySettings, TrustedCas,
    network::{TargetNetwork, TargetStream},
};
use http::Request;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream, duplex};

pub const PROXY: &str = "10.9.9.9";

/// Connections to this address never complete.
const SILENT: &str = "10.0.0.66";

#[derive(Clone)]
pub struct FakeNetwork {
    /// Maps a request's head to a response. An empty one closes the connection.
    script: fn(&str) -> String,
    pub dialed: Arc<Mutex<Vec<String>>>,
    pub requests: Arc<Mutex<Vec<String>>>,
}

impl FakeNetwork {
    pub fn new(script: fn(&str) -> String) -> Self {
        Self { script, dialed: Arc::default(), requests: Arc::default() }
    }

    pub fn connector(&self, env: &[(&str, &str)]) -> Connector {
        let env = |name: &str| env.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
        let connector = Connector::new(TrustedCas::default(), ProxySettings::read(env));
        connector.with_network(Arc::new(self.clone()))
    }

    async fn serve(self, stream: DuplexStream) {
        let mut stream = BufReader::new(stream);
        let mut head = String::new();
        while stream.read_line(&mut head).await.is_ok_and(|length| length > 0) {
            if head.ends_with("\r\n\r\n") {
                let response = (self.script)(&head);
                self.requests.lock().push(std::mem::take(&mut head));
                if response.is_empty() || stream.write_all(response.as_bytes()).await.is_err() {
                    return;
                }
            }
        }
    }
}

impl TargetNetwork for FakeNetwork {
    fn resolve<'a>(&self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        let found = match host {
            "mixed.test" => vec!["10.0.0.1", "169.254.7.7"],
            "half-down.test" => vec![SILENT, "10.0.0.1"],
            _ if [".test", ".com", "localhost"].iter().any(|end| host.ends_with(end)) => {
                vec!["10.0.0.1"]
            }
            _ => vec![host],
        };
        let parse = |text: &&str| text.parse().map(|ip| SocketAddr::new(ip, port));
        let found: Result<Vec<_>, _> = found.iter().map(parse).collect();
        Box::pin(std::future::ready(found.map_err(io::Error::other)))
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn TargetStream>>> {
        self.dialed.lock().push(address.ip().to_string());
        if address.ip().to_string() == SILENT {
            return Box::pin(std::future::pending());
        }
        let (near, far) = duplex(1 << 16);
        tokio::spawn(self.clone().serve(far));
        Box::pin(async { Ok(Box::new(near) as Box<dyn TargetStream>) })
    }
}

pub fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

pub fn accept(_: &str) -> String {
    response(200, "", "")
}

pub fn request(url: &str) -> Request<Bytes> {
    Request::get(url).body(Bytes::new()).unwrap()
}

pub async fn get(http: &HttpClient, url: &str) -> Result<u16, String> {
    let status = http.send(request(url)).await?.into_status().await;
    // Another task returns the connection to the pool.
    tokio::task::yield_now().await;
    Ok(status.as_u16())
}
