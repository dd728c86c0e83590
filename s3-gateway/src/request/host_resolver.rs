//! Refuses ambiguous hosts, which begin with the name of an existing bucket although their domain
//! is not configured (see [`crate::request::address`]).

use std::{collections::HashMap, sync::Arc};

use holdfast_engine_api::{ObjectStore, StoreError};
use holdfast_types::seam::Clock;
use parking_lot::Mutex;
use s3s::{S3Error, S3Result};

use crate::{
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
    store: Arc<dyn ObjectStore>,
    clock: Arc<dyn Clock>,
    /// Hosts that do not begin with a bucket's name, and when each was checked.
    clear: Mutex<HashMap<String, u64>>,
}

impl HostResolver {
    pub(crate) fn new(
        names: HostNames,
        store: Arc<dyn ObjectStore>,
        clock: Arc<dyn Clock>,
    ) -> Self {
        Self { names, store, clock, clear: Mutex::default() }
    }

    pub(crate) fn read(&self, host: &str, path: &str) -> S3Result<Address> {
        Address::read(&self.names, host, path)
    }

    /// Whether the host names a bucket.
    pub(crate) fn is_bucket(&self, host: &str) -> bool {
        Address::read(&self.names, host, "/")
            .is_ok_and(|address| address.style == AddressingStyle::Host)
    }

    /// Refuses a request whose bucket could be in either the host or the path. Also refuses to
    /// create a bucket whose name the host begins with, because that would make the host unusable.
    pub(crate) async fn check(
        &self,
        host: &str,
        address: &Address,
        makes_bucket: bool,
    ) -> S3Result<()> {
        let AddressingStyle::Ambiguous(buckets) = &address.style else { return Ok(()) };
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
            match self.store.bucket(bucket).await {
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
