//! What tests of policies need: facts that are written down, and tables that people can read.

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

/// Cells of each line of a table, without its first line, which names the columns.
pub fn rows<const COLUMNS: usize>(table: &str) -> Vec<[&str; COLUMNS]> {
    let lines = table.lines().map(str::trim).filter(|line| !line.is_empty()).skip(1);
    lines
        .map(|line| {
            let cells: Vec<&str> = line.split('|').map(str::trim).collect();
            cells.try_into().unwrap_or_else(|_| panic!("{COLUMNS} columns: {line}"))
        })
        .collect()
}
