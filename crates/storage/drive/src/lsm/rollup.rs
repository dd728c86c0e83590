//! [`RollupCursor`]: follows the registers of a scan, and finds where the scan may skip the rest of
//! a common prefix. [`holdfast_drive_api::rollup`] defines the *witness* after which it may.

use std::sync::Arc;

use bytes::Bytes;
use holdfast_drive_api::{ListingKind, Rollup, Scan};
use holdfast_types::{BucketId, Keyspace, RegisterKey, VersionId};

use crate::{
    lsm::front::{key_of, name_of, version_of},
    value::Value,
};

/// The common prefixes of one scan.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommonPrefixes {
    rollup: Rollup,
    kind: ListingKind,
    space: Keyspace,
    bucket: BucketId,
}

/// The position of a scan among its common prefixes. Registers must be added in key order.
pub(crate) struct RollupCursor {
    prefixes: CommonPrefixes,
    /// A register of the current key and the name after its common prefix, if it has one.
    key: Option<(Bytes, Bytes)>,
    /// The registers of that key so far.
    registers: Vec<(VersionId, Arc<Value>)>,
    /// The position after the common prefix of the last witness.
    skip_end: Option<Bytes>,
}

impl CommonPrefixes {
    /// `None` if the scan has no delimiter.
    pub(crate) fn of(scan: &Scan) -> Option<Self> {
        let rollup = scan.rollup.as_deref()?.clone();
        Some(Self { rollup, kind: scan.kind(), space: scan.space, bucket: scan.scope.bucket.id })
    }

    /// The first name after the common prefix of a register; `None` if it has no common prefix.
    pub(crate) fn end_of(&self, register: &Bytes) -> Option<Bytes> {
        self.rollup.prefix_end(self.kind, &name_of(register).ok()?)
    }
}

impl RollupCursor {
    pub(crate) const fn new(prefixes: CommonPrefixes) -> Self {
        Self { prefixes, key: None, registers: Vec::new(), skip_end: None }
    }

    /// Advances to `position`. If the scan may skip that position, returns where it continues.
    pub(crate) fn skip_from(&mut self, position: &[u8]) -> Option<&Bytes> {
        if self.key.as_ref().is_some_and(|(register, _)| !position.starts_with(key_of(register))) {
            self.end_key();
        }
        self.skip_end.as_ref().filter(|end| position < &end[..])
    }

    /// Adds a register that [`Self::skip_from`] did not skip. `value` is called only if the
    /// register has a common prefix.
    pub(crate) fn add(&mut self, register: &Bytes, value: impl FnOnce() -> Option<Arc<Value>>) {
        if self.key.is_none() {
            let Some(end) = self.prefixes.end_of(register) else { return };
            self.key = Some((register.clone(), end));
        }
        self.registers.extend(value().map(|value| (version_of(register), value)));
        if self.prefixes.kind != ListingKind::Objects {
            self.end_key();
        }
    }

    /// Notes that the page has no more registers of the current key.
    pub(crate) fn end_key(&mut self) {
        let Some((_, name)) = self.key.take() else { return };
        let states = self.registers.iter().filter_map(|(version, value)| match &**value {
            Value::Register(record) => Some((*version, &record.state)),
            _ => None,
        });
        let CommonPrefixes { kind, space, bucket, .. } = self.prefixes;
        if kind.witness(states).is_some() {
            self.skip_end = Some(RegisterKey { space, bucket, name }.encode().into());
        }
        self.registers.clear();
    }

    /// Whether the scan has passed a witness.
    pub(crate) const fn has_witness(&self) -> bool {
        self.skip_end.is_some()
    }
}
