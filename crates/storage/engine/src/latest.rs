//! [`Latest`]: a value that is rarely replaced and read without a lock.

use std::sync::OnceLock;

/// The newest of a series of values. Older ones stay in memory, so references to them remain valid.
/// A read walks past all older ones, so use this only for values that rarely change.
pub(crate) struct Latest<T> {
    value: T,
    next: OnceLock<Box<Self>>,
}

impl<T> Latest<T> {
    pub(crate) const fn new(value: T) -> Self {
        Self { value, next: OnceLock::new() }
    }

    /// The newest value.
    pub(crate) fn get(&self) -> &T {
        &self.last().value
    }

    /// Makes `value` the newest.
    pub(crate) fn replace(&self, value: T) {
        let mut newest = Box::new(Self::new(value));
        while let Err(refused) = self.last().next.set(newest) {
            newest = refused;
        }
    }

    fn last(&self) -> &Self {
        let mut last = self;
        while let Some(next) = last.next.get() {
            last = next;
        }
        last
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn references_to_older_values_stay_valid() {
        let latest = Latest::new("first".to_owned());
        let first = latest.get();
        latest.replace("second".to_owned());
        latest.replace("third".to_owned());
        assert_eq!([first, latest.get()], ["first", "third"]);
    }
}
