//! Refuses ambiguous hosts, such as one that begins with the name of an existing bucket although
//! its domain is not configured (see [`crate::request::address`]).
//!
//! MinIO reads the bucket of such a request from its path, so its applications may use an endpoint
//! that begins with a bucket's name. The host is therefore accepted if that bucket was imported, or
//! if the node is configured with MinIO's environment variables.

use std::{collections::HashMap, sync::Arc};

use holdfast_engine_api::{ObjectStore, StoreError, settings::IMPORTED};
use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use s3s::{S3Error, S3Result};

use crate::{
    config::GatewayConfig,
    error::{refusal_log, s3_error},
    request::{
        address::{Address, AddressingStyle, HostNames},
        validation,
    },
};

/// How long a host is cached as not beginning with a bucket's name. Creating a bucket through this
/// gateway clears the cache.
const HOST_CACHE_MICROS: u64 = 10_000_000;

/// The most hosts that are cached. A store has only a few names, but clients can invent any number.
const HOSTS_MAX: usize = 1024;

fn unclear(host: &str) -> S3Error {
    refusal_log::note_host(host);
    validation::ambiguous_host()
}

/// The gateway's own names, and a cache of the hosts that were checked.
pub(crate) struct HostResolver {
    names: HostNames,
    is_for_minio: bool,
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    /// Hosts that begin with no bucket's name or only with an imported bucket's name, and when each
    /// was checked.
    clear: Mutex<HashMap<String, u64>>,
}

impl HostResolver {
    pub(crate) fn new(store: Arc<dyn ObjectStore>, config: &GatewayConfig) -> Self {
        Self {
            names: HostNames::new(&config.domains, &config.hosts, config.public_host.as_deref()),
            is_for_minio: config.is_for_minio,
            store,
            clock: config.clock.clone(),
            clear: Mutex::default(),
        }
    }

    pub(crate) fn read(&self, host: &str, path: &str) -> S3Result<Address> {
        Address::read(&self.names, host, path)
    }

    /// Whether the host names a bucket.
    pub(crate) fn is_bucket(&self, host: &str) -> bool {
        Address::read(&self.names, host, "/")
            .is_ok_and(|address| address.resource.bucket().is_some())
    }

    /// Refuses a request whose bucket could be in either the host or the path. Also refuses to
    /// create a bucket whose name the host begins with, because that would make the host unusable.
    pub(crate) async fn check(
        &self,
        host: &str,
        address: &Address,
        makes_bucket: bool,
    ) -> S3Result<()> {
        let (buckets, is_path_style) = match &address.style {
            AddressingStyle::Ambiguous(buckets) if !self.is_for_minio => (&buckets[..], true),
            AddressingStyle::BelowEndpoint(bucket) => (std::slice::from_ref(bucket), false),
            _ => return Ok(()),
        };
        let named = address.resource.bucket().filter(|_| makes_bucket);
        if named.is_some_and(|named| buckets.iter().any(|bucket| bucket == named)) {
            return Err(unclear(host));
        }
        let now = self.clock.monotonic_micros();
        let known = self.clear.lock().get(host).copied();
        if known.is_some_and(|found| now.saturating_sub(found) < HOST_CACHE_MICROS) {
            return Ok(());
        }
        for bucket in buckets {
            match self.store.newest_settings(bucket).await {
                Ok(it) if is_path_style && (it.is_importing() || it.get(IMPORTED).is_some()) => {}
                Ok(_) => return Err(unclear(host)),
                Err(StoreError::NoSuchBucket { .. }) => {}
                // The last result stays valid while the store is unavailable.
                Err(_) if known.is_some() => return Ok(()),
                Err(error) => return Err(s3_error(error)),
            }
        }
        let mut clear = self.clear.lock();
        if clear.len() >= HOSTS_MAX {
            clear.clear();
        }
        clear.insert(host.to_owned(), now);
        Ok(())
    }

    /// Clears the cache, because a bucket may have been created.
    pub(crate) fn forget(&self) {
        self.clear.lock().clear();
    }
}
