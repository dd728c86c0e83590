//! Requests about an object of these tests.

use super::*;

pub(super) fn accept(object: &Object, source: ShardSource) -> DriveRequest {
    DriveRequest::Accept(Box::new(Accept {
        scope: scope(),
        key: object.key.clone(),
        version: VersionId::NULL,
        entry: object.entry.clone(),
        shard: SHARD,
        source,
        guard: None,
    }))
}

pub(super) fn install(object: &Object, source: ShardSource) -> DriveRequest {
    DriveRequest::Install(Box::new(Install {
        scope: scope(),
        key: object.key.clone(),
        version: VersionId::NULL,
        entry: object.entry.clone(),
        shard: SHARD,
        source,
        holders: HolderMask::full(SET_SIZE),
        recheck: None,
    }))
}

pub(super) fn settle(object: &Object, holders: HolderMask) -> DriveRequest {
    DriveRequest::Settle(Settle {
        scope: scope(),
        key: object.key.clone(),
        version: VersionId::NULL,
        operation: object.entry.operation,
        holders,
        set_size: SET_SIZE,
    })
}
