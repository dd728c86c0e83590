//! An external merge sort, and the sorted table in temporary files that results from it.
//!
//! ```text
//! data    key | value, for each row
//! index   offset in data u64 | key length u32 | value length u32, for each row
//! ```

use std::{ops::Range, sync::Arc};

use super::scratch::{ScratchBytes, ScratchSpace};

/// Rows are sorted in memory up to this size.
const SORT_BYTES: usize = 256 << 10;
/// This many tables of one size are merged into one.
const FAN_IN: usize = 16;
/// The most keys that a finished table keeps in memory. A search uses them for its first steps,
/// which then need no reads.
const SAMPLES_MAX: usize = 1_024;
const INDEX_ROW_BYTES: usize = 16;

/// A key and its value.
pub(super) type TableRow = (Vec<u8>, Vec<u8>);

/// Rows in the order of their keys. Rows with equal keys keep the order in which they were added.
pub(super) struct SortedTable {
    space: Arc<ScratchSpace>,
    data: ScratchBytes,
    index: ScratchBytes,
    /// The keys of evenly spaced rows.
    samples: Vec<Vec<u8>>,
}

impl SortedTable {
    pub fn new(space: &Arc<ScratchSpace>) -> Self {
        let empty = ScratchBytes::default;
        Self { space: space.clone(), data: empty(), index: empty(), samples: Vec::new() }
    }

    /// Appends a row. Its key must not be below the last one.
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        let lengths = ((key.len() as u128) << 32) | value.len() as u128;
        let position = (u128::from(self.data.len()) << 64) | lengths;
        self.space.attempt(|| {
            self.data.append(&self.space, &[key, value].concat())?;
            self.index.append(&self.space, &position.to_be_bytes())
        });
    }

    /// Prepares the table for searches. Until then, every search returns the first row.
    pub fn finish(mut self) -> Self {
        let sampled = (0..self.len()).step_by(self.stride());
        self.samples = sampled.map_while(|number| Some(self.row(number)?.0)).collect();
        self
    }

    pub const fn len(&self) -> usize {
        self.index.len() as usize / INDEX_ROW_BYTES
    }

    /// The row with this number. Returns `None` if the number is past the last row, or if the
    /// scratch space has failed.
    pub fn row(&self, number: usize) -> Option<TableRow> {
        if number >= self.len() {
            return None;
        }
        self.space.attempt(|| {
            let position = self.index.read((number * INDEX_ROW_BYTES) as u64, INDEX_ROW_BYTES)?;
            let position = u128::from_be_bytes(position.try_into().expect("16 bytes were read"));
            let key_bytes = (position >> 32) as u32 as usize;
            let value_bytes = position as u32 as usize;
            let mut key = self.data.read((position >> 64) as u64, key_bytes + value_bytes)?;
            let value = key.split_off(key_bytes);
            Ok((key, value))
        })
    }

    /// The number of leading rows whose keys satisfy `is_before`.
    pub fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let after = self.samples.partition_point(|key| is_before(key)) * self.stride();
        let mut low = (after + 1).saturating_sub(self.stride());
        let mut high = after.min(self.len());
        while low < high {
            let middle = low.midpoint(high);
            if self.row(middle).is_some_and(|(key, _)| is_before(&key)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        high
    }

    /// The rows from the first key that is not below `start`.
    pub(super) fn rows_from(&self, start: &[u8]) -> TableRows<'_> {
        TableRows { table: self, numbers: self.partition_point(|key| key < start)..self.len() }
    }

    /// The values of one key.
    pub fn values(&self, key: &[u8]) -> Vec<Vec<u8>> {
        self.rows_from(key).take_while(|row| row.0 == key).map(|row| row.1).collect()
    }

    fn stride(&self) -> usize {
        self.len().div_ceil(SAMPLES_MAX).max(1)
    }

    /// Merges `tables` into one. The tables with the older rows must come first.
    fn merge(space: &Arc<ScratchSpace>, tables: &[(u32, Self)]) -> Self {
        let mut merged = Self::new(space);
        let mut sources: Vec<_> = tables.iter().map(|it| it.1.rows_from(&[]).peekable()).collect();
        loop {
            let heads = sources.iter_mut().enumerate();
            let lowest = heads.filter_map(|(age, rows)| Some((&rows.peek()?.0, age))).min();
            let lowest = lowest.map(|(_, age)| age);
            let Some((key, value)) = lowest.and_then(|age| sources[age].next()) else { break };
            merged.push(&key, &value);
        }
        merged
    }
}

/// Consecutive rows of a table.
pub(super) struct TableRows<'a> {
    table: &'a SortedTable,
    numbers: Range<usize>,
}

impl Iterator for TableRows<'_> {
    type Item = TableRow;

    fn next(&mut self) -> Option<TableRow> {
        self.table.row(self.numbers.next()?)
    }
}

/// Takes rows in any order, and sorts them into a [`SortedTable`].
pub(super) struct TableSorter {
    space: Arc<ScratchSpace>,
    rows: Vec<TableRow>,
    row_bytes: usize,
    /// The earlier rows, oldest first. Each table has the number of merges that it went through.
    tables: Vec<(u32, SortedTable)>,
}

impl TableSorter {
    pub fn new(space: &Arc<ScratchSpace>) -> Self {
        Self { space: space.clone(), rows: Vec::new(), row_bytes: 0, tables: Vec::new() }
    }

    pub fn add(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.row_bytes += size_of::<TableRow>() + key.capacity() + value.capacity();
        self.rows.push((key, value));
        if self.row_bytes >= SORT_BYTES {
            self.spill();
        }
    }

    pub fn finish(mut self) -> SortedTable {
        self.spill();
        SortedTable::merge(&self.space, &self.tables).finish()
    }

    fn spill(&mut self) {
        self.rows.sort_by(|one, other| one.0.cmp(&other.0));
        let mut table = SortedTable::new(&self.space);
        self.rows.drain(..).for_each(|(key, value)| table.push(&key, &value));
        self.row_bytes = 0;
        let mut level = 0;
        self.tables.push((level, table));
        while let Some(first) = self.tables.len().checked_sub(FAN_IN)
            && self.tables[first].0 == level
        {
            level += 1;
            let merged = SortedTable::merge(&self.space, &self.tables.split_off(first));
            self.tables.push((level, merged));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    /// The row counts cover three cases: no file is needed, only the final merge is needed, and an
    /// earlier merge is needed too.
    #[test]
    fn rows_are_sorted_stably_and_found() {
        let space = ScratchSpace::new(|| Ok(Box::new(tempfile::tempfile()?)));
        for count in [0, 1, 3_000, 20_001_u32] {
            let key = |number: u32| (number * 7_919 % 5_000 * 2 + 1).to_be_bytes().to_vec();
            let value = |number: u32| (!number).to_be_bytes().repeat(number as usize % 100);
            let mut rows: Vec<_> = (0..count).map(|number| (key(number), value(number))).collect();
            let mut sorter = TableSorter::new(&space);
            rows.iter().cloned().for_each(|(key, value)| sorter.add(key, value));
            let table = sorter.finish();
            rows.sort_by(|one, other| one.0.cmp(&other.0));
            assert!(table.rows_from(&[]).eq(rows.iter().cloned()), "{count}");
            for start in (0..10_003_u32).step_by(3).map(u32::to_be_bytes) {
                let expected = rows.partition_point(|row| row.0[..] < start[..]);
                assert_eq!(table.partition_point(|key| key < &start[..]), expected);
            }
        }
        space.check().unwrap();
    }

    #[test]
    fn a_failure_is_remembered() {
        let space = ScratchSpace::new(|| Err(io::ErrorKind::StorageFull.into()));
        let mut sorter = TableSorter::new(&space);
        (0..=u8::MAX).for_each(|key| sorter.add(vec![key], vec![0; 2_000]));
        assert_eq!(sorter.finish().rows_from(&[]).count(), 0);
        assert_eq!(space.check().unwrap_err().kind(), io::ErrorKind::StorageFull);
    }
}
