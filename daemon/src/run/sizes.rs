//! Derives the node's limits from the machine's memory and processors, and from the settings.

use std::sync::Arc;

use holdfast_node::{
    node_sizes::NodeSizes,
    system::{
        resources::MemoryLimit,
        sizing::{MachineResources, TransferSizes},
    },
};
use holdfast_types::amount::show_bytes;

use crate::{
    config::{Config, Role},
    platform::Platform,
};

/// The limits and drive sizes of `node`, whose drives are at `paths`.
pub(super) async fn node_sizes(
    platform: &dyn Platform,
    config: &Config,
    node: &str,
    paths: &[String],
) -> Arc<NodeSizes> {
    let memory = memory(platform.memory(), config.memory_bytes);
    let machine = MachineResources {
        memory_bytes: memory.bytes,
        memory_of: memory.of,
        processors: platform.processors(),
        drives: vec![0; paths.len()],
        requests: config.requests,
        read_cache_bytes: config.read_cache_bytes,
        scale: config.scale,
    };
    let is_only_drive = paths.len() == 1 && config.node_urls().len() < 2;
    let allow_root_disk =
        is_only_drive || !matches!(config.role, Role::Server { allow_root_disk: false, .. });
    NodeSizes::new(machine, platform.storage(), node, paths, allow_root_disk).await
}

/// The process's memory limit: the smaller of the operator's setting and the available memory.
pub(super) fn memory(found: MemoryLimit, set: Option<u64>) -> MemoryLimit {
    match set {
        Some(bytes) if bytes > found.bytes => {
            tracing::warn!(
                "HOLDFAST_MEMORY is {}, but the {} has only {}; using the smaller value",
                show_bytes(bytes),
                found.of,
                show_bytes(found.bytes)
            );
            found
        }
        Some(bytes) => MemoryLimit { bytes, of: "setting" },
        None => found,
    }
}

/// The buffer sizes for connections. They depend only on the memory, so they are known before the
/// drives are measured.
pub(super) fn transfer_sizes(platform: &dyn Platform, config: &Config) -> TransferSizes {
    TransferSizes::of(memory_bytes(platform, config))
}

/// The memory that the process may use.
pub(super) fn memory_bytes(platform: &dyn Platform, config: &Config) -> u64 {
    platform.memory().bytes.min(config.memory_bytes.unwrap_or(u64::MAX))
}
