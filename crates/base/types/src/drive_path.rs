//! The directory of a drive within its *volume*, the directory that a node's arguments name.
//!
//! Usually the two are the same. A pool that `adminctl pool widen` has created keeps each drive in
//! the subdirectory `pool@N` of its volume, so that it can share the disk with the pool that it
//! replaces. `pool@N` is not a valid bucket name, so the subdirectory cannot be mistaken for a
//! bucket.

const PREFIX: &str = "pool@";

/// The directory of a drive of `pool` within `volume`.
#[must_use]
pub fn pool_directory(volume: &str, pool: usize) -> String {
    format!("{volume}/{PREFIX}{pool}")
}

/// The pool whose drive belongs in a subdirectory of this name.
#[must_use]
pub fn pool_of_directory(name: &str) -> Option<usize> {
    let digits = name.strip_prefix(PREFIX)?;
    digits.parse().ok().filter(|pool: &usize| pool.to_string() == digits)
}

/// The volume that a drive's directory belongs to.
#[must_use]
pub fn volume_of(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some((volume, name)) if !volume.is_empty() && pool_of_directory(name).is_some() => volume,
        _ => path,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_pool_directory_belongs_to_its_parent() {
        assert_eq!(volume_of(&pool_directory("/mnt/d1", 12)), "/mnt/d1");
        for path in ["/mnt/d1", "/mnt/pool@", "/mnt/pool@01", "/mnt/pool@+1", "/pool@1"] {
            assert_eq!(volume_of(path), path);
        }
    }
}
