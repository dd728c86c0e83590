//! [`PartList`]: the parts of a multipart object. Cloning the list and finding the parts of a range
//! cost about the same with 10,000 parts as with four.

use std::{
    fmt,
    ops::{Deref, Range},
    sync::Arc,
};

/// An item of a [`PartList`].
pub trait SizedPart {
    /// The length of the part in bytes.
    fn size(&self) -> u64;
}

/// An immutable list of consecutive parts. Clones share it, and an empty list allocates nothing.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct PartList<T>(Option<Arc<IndexedParts<T>>>);

#[derive(PartialEq, Eq, Hash)]
struct IndexedParts<T> {
    parts: Vec<T>,
    /// The offset in the body at which each part ends.
    ends: Vec<u64>,
}

impl<T> PartList<T> {
    /// The list of an object that has no parts.
    pub const EMPTY: Self = Self(None);

    /// The length of all parts together.
    #[must_use]
    pub fn total_bytes(&self) -> u64 {
        self.offset_of(self.len())
    }

    /// The length of the parts before the one at `index`.
    #[must_use]
    pub fn offset_of(&self, index: usize) -> u64 {
        self.ends()[..index].last().copied().unwrap_or(0)
    }

    /// Yields the index of each part that overlaps `range`, together with the overlap as offsets
    /// within that part.
    pub fn within(&self, range: Range<u64>) -> impl Iterator<Item = (usize, Range<u64>)> {
        let ends = self.ends();
        let first = ends.partition_point(|end| *end <= range.start);
        (first..ends.len())
            .map(|index| (index, self.offset_of(index)))
            .take_while(move |(_, start)| *start < range.end)
            .map(move |(index, start)| {
                (index, range.start.saturating_sub(start)..range.end.min(ends[index]) - start)
            })
            .filter(|(_, within)| !within.is_empty())
    }

    fn ends(&self) -> &[u64] {
        self.0.as_ref().map_or(&[], |list| &list.ends)
    }
}

impl<T: SizedPart> From<Vec<T>> for PartList<T> {
    fn from(parts: Vec<T>) -> Self {
        if parts.is_empty() {
            return Self::EMPTY;
        }
        let mut end = 0_u64;
        let add = |part: &T| {
            // The sizes may come from a corrupt record.
            end = end.saturating_add(part.size());
            end
        };
        let ends = parts.iter().map(add).collect();
        Self(Some(Arc::new(IndexedParts { parts, ends })))
    }
}

impl<T: SizedPart> FromIterator<T> for PartList<T> {
    fn from_iter<I: IntoIterator<Item = T>>(parts: I) -> Self {
        Vec::from_iter(parts).into()
    }
}

impl<T> Default for PartList<T> {
    fn default() -> Self {
        Self::EMPTY
    }
}

impl<T> Deref for PartList<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        self.0.as_ref().map_or(&[], |list| &list.parts)
    }
}

impl<'a, T> IntoIterator for &'a PartList<T> {
    type Item = &'a T;
    type IntoIter = std::slice::Iter<'a, T>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl<T: fmt::Debug> fmt::Debug for PartList<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.deref().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl SizedPart for u64 {
        fn size(&self) -> u64 {
            *self
        }
    }

    #[test]
    fn every_range_gets_exactly_its_bytes() {
        let list = PartList::from(vec![0, 3, 1, 0, 0, 4, 0]);
        let bytes_of = |(index, range): (usize, Range<u64>)| range.map(move |at| (index, at));
        let all: Vec<_> = list.iter().map(|size| 0..*size).enumerate().flat_map(bytes_of).collect();
        assert_eq!(list.total_bytes(), 8);
        for start in 0..=8 {
            for end in start..=10 {
                assert!(list.within(start..end).all(|(_, range)| !range.is_empty()));
                let found: Vec<_> = list.within(start..end).flat_map(bytes_of).collect();
                assert_eq!(found, all[start as usize..end.min(8) as usize], "{start}..{end}");
            }
        }
    }
}
