//! `adminctl pool list`.

use comfy_table::Cell;
use holdfast_types::view::{ClusterView, PoolView};

use crate::{
    client::{Client, ClientError},
    tables::{bytes, number, print, table},
};

/// Lists the pools.
pub(crate) async fn list(client: &Client, json: bool) -> Result<String, ClientError> {
    let view: ClusterView = client.view("/_admin/v1/cluster").await?;
    print(json, &view.pools, || pools_table(&view.pools))
}

fn pools_table(pools: &[PoolView]) -> String {
    let weights = pools.iter().map(|pool| pool.weight).fold(0, u64::saturating_add);
    let mut rows = table(&[
        "POOL",
        "SETS",
        "DRIVES",
        "USED",
        "CAPACITY",
        "USABLE",
        "USABLE FREE",
        "FULL",
        "SHARE OF KEYS",
    ]);
    for pool in pools {
        let stored = pool.usable_bytes.saturating_sub(pool.usable_free_bytes);
        rows.add_row([
            Cell::new(pool.index),
            number(pool.sets),
            number(pool.drives),
            number(bytes(pool.used_bytes)),
            number(bytes(pool.capacity_bytes)),
            number(bytes(pool.usable_bytes)),
            number(bytes(pool.usable_free_bytes)),
            number(percent(stored, pool.usable_bytes)),
            number(percent(pool.weight, weights)),
        ]);
    }
    rows.to_string()
}

/// `part` as a percentage of `whole`, or a dash when the whole is unknown.
fn percent(part: u64, whole: u64) -> String {
    match (u128::from(part) * 1000 + u128::from(whole / 2)).checked_div(u128::from(whole)) {
        Some(tenths) => format!("{}.{}%", tenths / 10, tenths % 10),
        None => "-".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Goal: shares follow the weights, and unknown values are not shown as 0 %. Method: a pool in
    /// use and one whose drives are offline; then a pool from a node that reports no weight.
    #[test]
    fn table_shows_shares_and_marks_unknown_values() {
        let ends = |pools: &[PoolView]| -> Vec<String> {
            let text = pools_table(pools);
            let rows = text.lines().filter(|line| line.contains(|c: char| c.is_ascii_digit()));
            let last_two = |row: &str| {
                let cells: Vec<_> = row.split_whitespace().collect();
                cells[cells.len() - 2..].join(" ")
            };
            rows.map(last_two).collect()
        };
        let used =
            PoolView { weight: 1, usable_bytes: 4, usable_free_bytes: 3, ..PoolView::default() };
        let offline = PoolView { index: 1, weight: 2, ..PoolView::default() };
        assert_eq!(ends(&[used.clone(), offline]), ["25.0% 33.3%", "- 66.7%"]);
        assert_eq!(ends(&[PoolView { weight: 0, ..used }]), ["25.0% -"]);
    }
}
