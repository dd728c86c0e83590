//! Names the keys whose last write is lost although it may have been acknowledged.

use std::collections::BTreeSet;

use holdfast_types::view::NodeConditionView;

use crate::{
    codes::WRITE_LOST,
    fix::Fix,
    problem::{Problem, critical},
};

/// The most keys that get a problem of their own.
const NAMED_MAX: usize = 20;

/// One problem for each key, however many nodes report it.
pub(crate) fn find(nodes: &[NodeConditionView]) -> Vec<Problem> {
    let rows = nodes.iter().flat_map(|node| &node.quarantine.entries);
    let reverted = rows.filter(|row| row.reverted_write_micros.is_some());
    let keys: BTreeSet<_> = reverted.map(|row| (&row.bucket, &row.key)).collect();
    let describe = |(bucket, key): &(&String, &String)| {
        let name = format!("{bucket}/{}", key.escape_debug());
        let what = format!("{name} has lost a write that may have been acknowledged");
        let fix = Fix::command("quarantine restore").with_operands(&[bucket, key]).losing_data();
        critical(WRITE_LOST, what, fix.explained("upload it again if you need that write"))
    };
    let mut found: Vec<_> = keys.iter().take(NAMED_MAX).map(describe).collect();
    if keys.len() > NAMED_MAX {
        let what = format!("{} more keys may have lost a write", keys.len() - NAMED_MAX);
        found.push(critical(
            WRITE_LOST,
            what,
            Fix::external("`adminctl quarantine list` lists them"),
        ));
    }
    found
}

#[cfg(test)]
mod tests {
    use holdfast_types::view::{ClusterView, QuarantineRow};

    use super::*;

    #[test]
    fn a_reverted_key_is_named_once_with_its_command() {
        let mut node = NodeConditionView::default();
        node.quarantine.entries.push(QuarantineRow {
            bucket: "data".to_owned(),
            key: "report".to_owned(),
            reverted_write_micros: Some(1),
            ..QuarantineRow::default()
        });
        let found = crate::tests::find(&ClusterView::default(), &[node.clone(), node]);
        let found: Vec<_> = found.iter().filter(|problem| problem.has_code(WRITE_LOST)).collect();
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].what.starts_with("data/report has lost a write"), "{found:?}");
        assert!(found[0].cure.contains("`adminctl quarantine restore data report`"), "{found:?}");
    }
}
