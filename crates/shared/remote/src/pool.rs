//! Adapts the [`Connector`] to hyper-util's connection pool.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{Arc, atomic::AtomicU32},
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use http::Uri;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::{
    client::legacy::{
        Client,
        connect::{Connected, Connection},
    },
    rt::{TokioExecutor, TokioIo, TokioTimer},
};

use crate::{Connector, StreamedBody, network::TargetStream};

/// Shorter than the 60 s after which many load balancers drop an idle connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// The most headers in a response. Each entry of an object's user metadata is a header, and 2 KiB
/// of metadata can have several hundred entries.
const HEADERS_MAX: usize = 1024;

pub(crate) type ConnectionPool = Client<PoolConnector, StreamedBody>;

/// A pool that keeps up to `idle_max` idle connections to each server.
pub(crate) fn new_pool(connector: Arc<Connector>, idle_max: usize) -> ConnectionPool {
    Client::builder(TokioExecutor::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE_TIMEOUT)
        .pool_max_idle_per_host(idle_max)
        .http1_max_headers(HEADERS_MAX)
        .build(PoolConnector(connector))
}

/// The number of responses that a connection has carried.
#[derive(Clone, Default)]
pub(crate) struct ResponseCount(pub(crate) Arc<AtomicU32>);

#[derive(Clone)]
pub(crate) struct PoolConnector(Arc<Connector>);

impl tower::Service<Uri> for PoolConnector {
    type Response = PoolStream;
    type Error = String;
    type Future = BoxFuture<'static, Result<PoolStream, String>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), String>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        let connector = self.0.clone();
        Box::pin(async move {
            let io = TokioIo::new(connector.connect(&url).await?);
            Ok(PoolStream { io, ends_at_proxy: connector.forwarding_proxy(&url).is_some() })
        })
    }
}

pub(crate) struct PoolStream {
    io: TokioIo<Box<dyn TargetStream>>,
    ends_at_proxy: bool,
}

impl Connection for PoolStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.ends_at_proxy).extra(ResponseCount::default())
    }
}

impl Read for PoolStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for PoolStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}
