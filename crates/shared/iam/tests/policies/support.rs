//! Helpers for policy tests: fixed condition values, and a parser for tables of cases.

use std::collections::BTreeMap;

use holdfast_iam::ConditionFacts;

/// Facts by key.
#[derive(Default)]
pub struct Known(pub BTreeMap<String, Vec<String>>);

impl ConditionFacts for Known {
    fn values(&self, key: &str) -> Option<Vec<String>> {
        assert!(!key.contains(char::is_uppercase), "asked for {key}");
        self.0.get(key).cloned()
    }
}

/// The cells of each row of a table, without the first row, which names the columns. A line that
/// starts with `|` continues the row before it.
pub fn rows<const COLUMNS: usize>(table: &str) -> Vec<[&str; COLUMNS]> {
    let mut rows: Vec<Vec<&str>> = Vec::new();
    for line in table.lines().map(str::trim).filter(|line| !line.is_empty()).skip(1) {
        let cells = line.split('|').map(str::trim);
        match rows.last_mut() {
            Some(row) if line.starts_with('|') => row.extend(cells.skip(1)),
            _ => rows.push(cells.collect()),
        }
    }
    let rows = rows.into_iter().map(<[&str; COLUMNS]>::try_from);
    rows.map(|row| row.unwrap_or_else(|row| panic!("{COLUMNS} columns: {row:?}"))).collect()
}
