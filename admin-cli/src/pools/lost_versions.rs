//! `adminctl pool lost-versions`: lists the unreadable object versions that were given up during
//! moves between pools.

use std::collections::BTreeSet;

use comfy_table::Cell;
use holdfast_preflight::text::printable;
use holdfast_types::moves::LostVersion;

use crate::{
    client::{Client, ClientError, routes},
    tables::{bytes, number, print, table},
};

pub(super) async fn list(client: &Client, json: bool) -> Result<String, ClientError> {
    let mut versions = BTreeSet::new();
    let mut next = Some(String::new());
    while let Some(marker) = next {
        let page = client.call(routes::LOST_VERSIONS, &[("marker", &marker)]).await?;
        versions.extend(page.versions);
        next = page.next;
    }
    print(json, &versions, || show(&versions))
}

fn show(versions: &BTreeSet<LostVersion>) -> String {
    if versions.is_empty() {
        return "no move has given up a version".to_owned();
    }
    let mut rows = table(&["BUCKET", "KEY", "VERSION", "SIZE", "ETAG"]);
    for lost in versions {
        let part = lost.part.map(|part| format!("part {part} of an open upload"));
        rows.add_row([
            Cell::new(&lost.bucket),
            Cell::new(printable(&lost.key)),
            Cell::new(part.as_ref().unwrap_or(&lost.version_id)),
            number(bytes(lost.size)),
            Cell::new(printable(&lost.etag)),
        ]);
    }
    rows.to_string()
}
