//! The settings of a gateway's disk cache.

use std::{path::Path, time::Duration};

use holdfast_disk_cache::DiskCacheConfig;
use holdfast_node::failure::FatalError;
use holdfast_provision::parse_quantity;
use holdfast_types::amount::parse_duration;

/// The default expiry is longer than a week, so that a model that is loaded once a week stays
/// cached.
const DEFAULT_EXPIRY: Duration = Duration::from_secs(8 * 86_400);

/// The smallest cache size. A smaller number probably lacks its unit.
const SIZE_BYTES_MIN: u64 = 1 << 20;

/// Reads the settings; `None` without a directory. `base` is the working directory.
pub(super) fn read<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
    base: &str,
) -> Result<Option<DiskCacheConfig>, FatalError> {
    let (directory, size) = match (env("HOLDFAST_CACHE_DIR"), env("HOLDFAST_CACHE_SIZE")) {
        (None, None) => return Ok(None),
        (Some(directory), Some(size)) => (directory, size),
        _ => {
            return Err(FatalError::new(
                "invalid settings: only one of HOLDFAST_CACHE_DIR and HOLDFAST_CACHE_SIZE is set",
                "set both, as in /mnt/nvme/cache and 2TiB, or neither",
            ));
        }
    };
    let bytes = parse_quantity(size).ok().filter(|bytes| *bytes >= SIZE_BYTES_MIN);
    let capacity_bytes = bytes.ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_CACHE_SIZE is {size}"),
            "use a size of at least 1MiB, such as 500GB or 2TiB",
        )
    })?;
    let expiry = env("HOLDFAST_CACHE_EXPIRY").map_or(Ok(DEFAULT_EXPIRY), parse_expiry)?;
    Ok(Some(DiskCacheConfig { directory: Path::new(base).join(directory), capacity_bytes, expiry }))
}

/// Reads the share of the file system that stays free; `None` for the default.
pub(super) fn read_free_percent<'a>(
    env: impl Fn(&str) -> Option<&'a str>,
) -> Result<Option<u8>, FatalError> {
    let Some(text) = env("HOLDFAST_CACHE_MIN_FREE") else { return Ok(None) };
    let percent = text.strip_suffix('%').and_then(|number| number.parse::<u8>().ok());
    percent.filter(|percent| *percent < 100).map(Some).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_CACHE_MIN_FREE is {text}"),
            "use a percentage from 0% to 99%, such as 5%",
        )
    })
}

fn parse_expiry(text: &str) -> Result<Duration, FatalError> {
    parse_duration(text).filter(|expiry| !expiry.is_zero()).ok_or_else(|| {
        FatalError::new(
            format!("invalid settings: HOLDFAST_CACHE_EXPIRY is {text}"),
            "use a duration with a unit, such as 12h or 30d",
        )
    })
}

/// The settings by their variable names.
pub(super) fn redacted(config: &DiskCacheConfig) -> [(&'static str, Option<String>); 3] {
    [
        ("HOLDFAST_CACHE_DIR", Some(config.directory.display().to_string())),
        ("HOLDFAST_CACHE_SIZE", Some(config.capacity_bytes.to_string())),
        ("HOLDFAST_CACHE_EXPIRY", Some(format!("{:?}", config.expiry))),
    ]
}
