//! [`TierBucket`]: the connection to a tier's bucket, and its requests without a streamed body.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use holdfast_remote::{
    Connector, HttpClient,
    s3::{CallError, PooledClient, S3Call, S3Endpoint, ServerRole},
};
use holdfast_sigv4::sign::Credentials;
use holdfast_types::{seam::Clock, view::TierSettings};
use http::{HeaderMap, Method, Response};
use tokio::time::{sleep, timeout};

use crate::{error::TierError, names::TierRoot};

/// The longest wait for a response, or for its next bytes. All attempts together end before the
/// usual read timeout of S3 clients, which is 60 s.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// The pauses before the retries of a request.
pub(crate) const RETRY_PAUSES: [Duration; 2] =
    [Duration::from_millis(20), Duration::from_millis(300)];

/// A tier's bucket on its server. Clones share their connections.
#[derive(Clone)]
pub struct TierBucket {
    pub(crate) client: Arc<PooledClient>,
    pub(crate) name: String,
    pub(crate) root: TierRoot,
    storage_class: String,
}

impl TierBucket {
    /// Creates a client, without sending anything.
    ///
    /// # Errors
    /// Why the settings cannot be used.
    pub fn connect(
        connector: Connector,
        clock: Arc<dyn Clock>,
        tier_id: u64,
        settings: &TierSettings,
        secret_key: &str,
    ) -> Result<Self, String> {
        let credentials = Credentials {
            access_key: settings.access_key.clone(),
            secret_key: secret_key.to_owned(),
            region: settings.region.clone(),
        };
        let mut endpoints = Vec::new();
        for url in &settings.endpoints {
            // The message leaves out the URL, which may have a password.
            let mut endpoint = S3Endpoint::new(url, credentials.clone(), clock.clone())
                .ok_or("a server's address is not of the form http(s)://HOST[:PORT]")?;
            endpoint.is_virtual_hosted = settings.is_virtual_hosted;
            endpoints.push(endpoint);
        }
        if endpoints.is_empty() {
            return Err("the tier has no URL".to_owned());
        }
        let http = HttpClient::new(connector);
        Ok(Self {
            client: Arc::new(PooledClient::with_endpoints(
                http,
                endpoints,
                ServerRole::Destination,
            )),
            name: settings.bucket.clone(),
            root: TierRoot::new(&settings.prefix, tier_id),
            storage_class: settings.storage_class.clone(),
        })
    }

    /// A request about an object, or about the bucket if `key` is empty.
    pub(crate) fn call(&self, method: Method, key: &str) -> S3Call {
        S3Call::new(method, format!("/{}/{key}", self.name).trim_end_matches('/'))
    }

    /// A request that creates a remote object, in the tier's storage class.
    pub(crate) fn creating_call(&self, method: Method, key: &str) -> S3Call {
        let call = self.call(method, key);
        match self.storage_class.as_str() {
            "" => call,
            class => call.header("x-amz-storage-class", class),
        }
    }

    /// The whole response to a request that is safe to repeat.
    pub(crate) async fn fetch(
        &self,
        call: &S3Call,
        body: Bytes,
    ) -> Result<Response<Bytes>, CallError> {
        let mut pauses = RETRY_PAUSES.into_iter();
        loop {
            let outcome = in_time(Box::pin(self.client.fetch_once(call, body.clone()))).await;
            match pauses.next() {
                Some(pause) if outcome.as_ref().is_err_and(CallError::is_transient) => {
                    sleep(pause).await;
                }
                _ => return outcome,
            }
        }
    }

    /// Stores an object without bytes, and returns the headers of the response.
    pub(crate) async fn put_empty(&self, key: &str) -> Result<HeaderMap, TierError> {
        Ok(self.fetch(&self.call(Method::PUT, key), Bytes::new()).await?.into_parts().0.headers)
    }

    pub(crate) async fn delete(&self, key: &str) -> Result<(), TierError> {
        match self.fetch(&self.call(Method::DELETE, key), Bytes::new()).await {
            Err(error) if !error.has_code("NoSuchKey") => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Fails if `step` takes longer than [`SILENCE_MAX`].
pub(crate) async fn in_time<T>(
    step: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CallError> {
    timeout(SILENCE_MAX, step).await.unwrap_or_else(|_| {
        let detail = format!("no response within {SILENCE_MAX:?}");
        Err(CallError::Unreachable { role: ServerRole::Destination, detail })
    })
}
