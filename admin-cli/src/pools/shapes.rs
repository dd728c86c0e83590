//! `adminctl pool plan`: the space and failure tolerance of a pool that does not exist yet.

use clap::{Args, value_parser};
use comfy_table::Cell;
use holdfast_placement::{PlacementError, PoolShape};
use holdfast_types::amount::parse_bytes;
use serde::Serialize;

use crate::tables::{bytes, number, table};

/// The largest drive size. With it, the bytes of the largest pool still fit in 64 bits.
const DRIVE_BYTES_MAX: u64 = 1_000_000_000_000_000;

#[derive(Args)]
pub(crate) struct ShapeArgs {
    /// Number of nodes in the pool.
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    nodes: u16,
    /// Number of drives in each node.
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    drives: u16,
    /// Size of the drives, such as 15.36TB, to show the usable space in bytes. If they differ, give
    /// one size for each drive of a node, such as 4TB,3TB,500GB.
    #[arg(long, value_name = "SIZE", value_delimiter = ',', value_parser = parse_drive_size)]
    drive_size: Vec<u64>,
    /// The parity from which the next steps start [default: half of a set, at most 4]
    #[arg(long, value_name = "N")]
    parity: Option<u8>,
}

#[derive(Serialize)]
struct ShapeReport {
    parities: Vec<ShapeRow>,
    next_steps: Vec<ShapeRow>,
    /// The bytes by which the drives are larger than the smallest, which the pool cannot use.
    unused_bytes: u64,
}

#[derive(Serialize)]
struct ShapeRow {
    #[serde(flatten)]
    shape: PoolShape,
    is_default: bool,
    data_drives: usize,
    usable_percent: usize,
    usable_bytes: Option<u64>,
    /// Only a next step has a gain.
    #[serde(skip_serializing_if = "Option::is_none")]
    gain_percent: Option<usize>,
}

pub(crate) fn run(args: &ShapeArgs, json: bool) -> Result<String, String> {
    let shapes = PoolShape::with_each_parity(args.nodes.into(), args.drives.into());
    let shapes = shapes.map_err(|error| match error {
        PlacementError::TooMany { max, .. } => format!("a cluster has at most {max} drives"),
        other => format!("{other}; {}", other.cure()),
    })?;
    let parity = args.parity.unwrap_or(shapes[0].default_parity());
    let Some(start) = shapes.iter().find(|it| it.tolerance.parity == parity) else {
        let possible: Vec<_> = shapes.iter().map(|it| it.tolerance.parity.to_string()).collect();
        let possible = possible.join(", ");
        return Err(format!("parity {parity} is impossible on {}; use {possible}", shapes[0]));
    };
    let sizes = &args.drive_size;
    if sizes.len() > 1 && sizes.len() != usize::from(args.drives) {
        return Err(format!("give one size, or {} sizes for the drives of a node", args.drives));
    }
    let smallest = sizes.iter().copied().min();
    let unused: u64 = sizes.iter().map(|size| size - smallest.unwrap_or_default()).sum();
    let row = |shape: PoolShape, gain_percent| {
        let drives = shape.nodes * shape.drives_per_node;
        ShapeRow {
            shape,
            is_default: shape.tolerance.parity == shape.default_parity(),
            data_drives: shape.data_drives(),
            usable_percent: (100 * shape.data_drives() + drives / 2) / drives,
            usable_bytes: smallest.map(|size| size * shape.data_drives() as u64),
            gain_percent,
        }
    };
    let steps = start.next_steps().into_iter();
    let report = ShapeReport {
        parities: shapes.iter().map(|shape| row(*shape, None)).collect(),
        next_steps: steps.map(|step| row(step, Some(step.gain_percent(start)))).collect(),
        unused_bytes: unused * u64::from(args.nodes),
    };
    if json {
        return serde_json::to_string_pretty(&report).map_err(|error| error.to_string());
    }
    Ok(describe(start, &report))
}

fn describe(start: &PoolShape, report: &ShapeReport) -> String {
    let mut rows = table(&[
        "PARITY",
        "SETS",
        "USABLE",
        "OF RAW",
        "SURVIVES\nDRIVES",
        "SURVIVES\nNODES",
        "WRITES SURVIVE\nDRIVES",
        "WRITES SURVIVE\nNODES",
    ]);
    for row in &report.parities {
        let tolerance = row.shape.tolerance;
        let mark = if row.is_default { " (default)" } else { "" };
        rows.add_row([
            Cell::new(format!("{}{mark}", tolerance.parity)),
            Cell::new(format!(
                "{} x ({} + {})",
                row.shape.sets, tolerance.data_shards, tolerance.parity
            )),
            number(usable(row)),
            number(format!("{}%", row.usable_percent)),
            number(tolerance.parity),
            number(tolerance.nodes),
            number(tolerance.write_drives),
            number(tolerance.write_nodes),
        ]);
    }
    let unused = match report.unused_bytes {
        0 => String::new(),
        count => format!(
            "\nEach drive counts only as much as the smallest, so {} stay unused.",
            bytes(count)
        ),
    };
    let mut lines = vec![
        format!("{start}\n{rows}{unused}"),
        "File systems, metadata and reserved space take a part of the usable space.\n".to_owned(),
        format!(
            "Next good steps for `adminctl pool widen`, from parity {}:",
            start.tolerance.parity
        ),
    ];
    lines.extend(report.next_steps.iter().map(|step| {
        format!(
            "  {} and --parity {}: {} usable (+{}%); {}",
            step.shape,
            step.shape.tolerance.parity,
            usable(step),
            step.gain_percent.unwrap_or_default(),
            step.shape.tolerance
        )
    }));
    if report.next_steps.is_empty() {
        lines.push("  none; add another pool with `adminctl pool add`".to_owned());
    }
    lines.join("\n")
}

fn usable(row: &ShapeRow) -> String {
    match (row.usable_bytes, row.data_drives) {
        (Some(count), _) => bytes(count),
        (None, 1) => "1 drive".to_owned(),
        (None, drives) => format!("{drives} drives"),
    }
}

/// As [`parse_bytes`], but with decimals, because drives are sold in sizes such as 3.84 TB.
fn parse_drive_size(text: &str) -> Result<u64, String> {
    let (amount, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let amount = amount.trim().parse::<f64>().ok().filter(|_| !unit.is_empty());
    let amount = amount.ok_or("write a number and a unit, such as 15.36TB")?;
    let size = (amount * parse_bytes(&format!("1{unit}"))? as f64).round() as u64;
    let is_possible = (1..=DRIVE_BYTES_MAX).contains(&size);
    is_possible.then_some(size).ok_or_else(|| "use a size above 0, and up to 1000TB".to_owned())
}
