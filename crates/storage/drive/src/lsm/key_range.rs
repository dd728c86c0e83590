//! The range of keys that share a prefix.

/// The first key after all keys that begin with `prefix`: the `end` of a scan over the prefix.
/// `None` when there is none.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The range up to a prefix's end contains exactly the keys with that prefix, also if the
    /// prefix is empty or ends in 0xff.
    #[test]
    fn prefix_end_is_the_next_key_without_the_prefix() {
        assert_eq!(prefix_end(b"a"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }
}
