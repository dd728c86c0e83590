//! Sizes as they are written in Helm values and Compose files.

use holdfast_types::amount::parse_bytes;

/// Reads a size that may have a fraction or a Kubernetes unit, such as `1.5TiB` or `500Gi`. The
/// result is rounded up to whole bytes, so that a tiny size does not become zero, which often means
/// no limit.
///
/// # Errors
/// Why the text is not a size.
pub fn parse_quantity(text: &str) -> Result<u64, String> {
    let text = text.trim();
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    let unit = unit.trim_start();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let malformed = || "expected a size such as 500Gi or 1.5TiB".to_owned();
    let digits: u64 = format!("{whole}{fraction}").parse().map_err(|_| malformed())?;
    if !unit.chars().all(char::is_alphabetic) || (unit.is_empty() && !fraction.is_empty()) {
        return Err(malformed());
    }
    let is_short = ["Ki", "Mi", "Gi", "Ti"].iter().any(|short| short.eq_ignore_ascii_case(unit));
    let unit_bytes = parse_bytes(&format!("1{unit}{}", if is_short { "B" } else { "" }))?;
    let scaled = u128::from(digits) * u128::from(unit_bytes);
    let bytes = fraction.bytes().fold(scaled, |bytes, _| bytes.div_ceil(10));
    u64::try_from(bytes).map_err(|_| "the number is too large".to_owned())
}
