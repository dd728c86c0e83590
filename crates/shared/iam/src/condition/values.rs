//! The values that a condition compares with: strings, ARNs, numbers, dates, bytes and networks.

use std::{fmt, net::IpAddr};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::operator::{OrderTest, ValueTest};
use crate::{
    context::PolicyContext,
    error::{PolicyError, PolicyFlaw},
    json::Json,
    keys,
    pattern::{Pattern, PatternSyntax},
};

/// The values of one condition. A request's value has to match only one of them.
#[derive(Debug, Clone)]
pub(crate) enum ConditionValues {
    Texts(Vec<Pattern>),
    TextsOfAnyCase(Vec<Pattern>),
    /// Each field of an ARN is compared separately, so that a `*` cannot match across fields.
    Arns(Vec<[Pattern; ARN_FIELDS]>),
    Numbers(OrderTest, Vec<f64>),
    /// Nanoseconds since 1970.
    Dates(OrderTest, Vec<i128>),
    Bytes(Vec<Vec<u8>>),
    Networks(Vec<IpNetwork>),
    /// Whether the key must be absent.
    Absent(Vec<bool>),
}

const ARN_FIELDS: usize = 6;

/// The cost of parsing one value of a request, in steps of the decision's budget (see `budget`).
const PARSE_STEPS: usize = 64;

/// The index of the account field in an ARN.
const ACCOUNT: usize = 4;

impl ConditionValues {
    /// Reads one value or a list.
    pub fn new(form: ValueTest, values: &Json, variables: bool) -> Result<Self, PolicyError> {
        let texts = values.texts().filter(|texts| !texts.is_empty());
        let texts = texts
            .ok_or_else(|| wrong("the value must be a string or a non-empty list of strings"))?;
        let all =
            |wild| texts.iter().map(move |text| pattern(text, PatternSyntax { wild, variables }));
        Ok(match form {
            ValueTest::Text { wild } => Self::Texts(all(wild).collect::<Result<_, _>>()?),
            ValueTest::TextOfAnyCase => Self::TextsOfAnyCase(all(false).collect::<Result<_, _>>()?),
            ValueTest::Bool => {
                each(&texts, "true or false", |text| {
                    boolean(text).or(text.contains("${").then_some(true))
                })?;
                Self::TextsOfAnyCase(all(false).collect::<Result<_, _>>()?)
            }
            ValueTest::Arn => {
                Self::Arns(texts.iter().map(|text| arn(text, variables)).collect::<Result<_, _>>()?)
            }
            ValueTest::Number(order) => Self::Numbers(order, each(&texts, "a number", number)?),
            ValueTest::Date(order) => {
                Self::Dates(order, each(&texts, "a date such as 2030-01-31T12:00:00Z", date)?)
            }
            ValueTest::Binary => {
                Self::Bytes(each(&texts, "valid Base64", |text| BASE64_STANDARD.decode(text).ok())?)
            }
            ValueTest::Address => Self::Networks(each(
                &texts,
                "an IP address or CIDR range such as 10.0.0.0/8 or 2001:db8::/32",
                IpNetwork::read,
            )?),
            ValueTest::Absent => Self::Absent(each(&texts, "true or false", boolean)?),
        })
    }

    /// Whether a request's value matches one of these values.
    pub fn cover(&self, value: &str, context: PolicyContext<'_>) -> bool {
        let steps = match self {
            Self::Texts(_) | Self::Absent(_) => 0,
            Self::TextsOfAnyCase(_) | Self::Arns(_) => PARSE_STEPS + 2 * value.len(),
            Self::Numbers(_, all) => PARSE_STEPS + value.len() + 4 * all.len(),
            Self::Dates(_, all) => 4 * PARSE_STEPS + value.len() + 4 * all.len(),
            Self::Bytes(all) => all.len() * (4 + value.len() / 16),
            Self::Networks(all) => PARSE_STEPS + 4 * all.len(),
        };
        if context.meter.exceeds(steps) {
            return true;
        }
        match self {
            Self::Texts(all) => all.iter().any(|pattern| pattern.covers(value, context)),
            Self::TextsOfAnyCase(all) => {
                let value = value.to_lowercase();
                all.iter().any(|pattern| pattern.equals_ignoring_case(&value, context))
            }
            Self::Arns(all) => {
                let value: Vec<&str> = value.splitn(ARN_FIELDS, ':').collect();
                value.len() == ARN_FIELDS && all.iter().any(|own| is_arn(&value, own, context))
            }
            Self::Numbers(order, all) => {
                number(value).is_some_and(|value| has(*order, &value, all))
            }
            Self::Dates(order, all) => date(value).is_some_and(|value| has(*order, &value, all)),
            Self::Bytes(all) => all.iter().any(|bytes| bytes == value.as_bytes()),
            Self::Networks(all) => {
                let address = value.parse::<IpAddr>();
                address.is_ok_and(|address| all.iter().any(|network| network.has(address)))
            }
            Self::Absent(_) => false,
        }
    }

    /// The strings that have no wildcards and no variables.
    pub fn fixed(&self) -> impl Iterator<Item = &str> {
        let all = match self {
            Self::Texts(all) | Self::TextsOfAnyCase(all) => &all[..],
            _ => &[],
        };
        all.iter().filter_map(Pattern::fixed)
    }

    /// The condition keys that the variables refer to.
    pub fn variables(&self) -> impl Iterator<Item = &str> {
        let patterns: Vec<&Pattern> = match self {
            Self::Texts(all) | Self::TextsOfAnyCase(all) => all.iter().collect(),
            Self::Arns(all) => all.iter().flatten().collect(),
            _ => Vec::new(),
        };
        patterns.into_iter().flat_map(Pattern::variables)
    }

    /// Whether all variables have values in this request.
    pub(crate) fn have_variable_values(&self, context: PolicyContext<'_>) -> bool {
        match self {
            Self::Texts(all) | Self::TextsOfAnyCase(all) => {
                all.iter().all(|text| text.has_variable_values(context))
            }
            Self::Arns(all) => all.iter().flatten().all(|field| field.has_variable_values(context)),
            _ => true,
        }
    }
}

/// A range of IP addresses in CIDR notation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IpNetwork {
    pub(crate) start: IpAddr,
    pub(crate) prefix_bits: u32,
}

impl IpNetwork {
    /// Reads `10.0.0.0/8`, or one address.
    #[must_use]
    pub fn read(text: &str) -> Option<Self> {
        let (start, bits) =
            text.split_once('/').map_or((text, None), |(start, bits)| (start, Some(bits)));
        let written: IpAddr = start.parse().ok()?;
        let bits_max = if written.is_ipv4() { 32 } else { 128 };
        let bits: u32 = bits.map_or(Some(bits_max), |bits| bits.parse().ok())?;
        let start = written.to_canonical();
        // `::ffff:10.0.0.0/104` is a way to write 10.0.0.0/8.
        let mapped = if start == written { 0 } else { 96 };
        let prefix_bits = bits.checked_sub(mapped).filter(|_| bits <= bits_max)?;
        Some(Self { start, prefix_bits })
    }

    /// Whether the network contains `address`. IPv4-mapped addresses such as `::ffff:10.0.0.1`,
    /// which dual-stack sockets report, count as IPv4.
    #[must_use]
    pub fn has(&self, address: IpAddr) -> bool {
        match (self.start, address.to_canonical()) {
            (IpAddr::V4(start), IpAddr::V4(address)) => {
                let differing = start.to_bits() ^ address.to_bits();
                differing.leading_zeros() >= self.prefix_bits
            }
            (IpAddr::V6(start), IpAddr::V6(address)) => {
                let differing = start.to_bits() ^ address.to_bits();
                differing.leading_zeros() >= self.prefix_bits
            }
            _ => false,
        }
    }
}

impl fmt::Display for IpNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.start, self.prefix_bits)
    }
}

/// Parses a pattern, and rejects variables with unknown keys.
pub(crate) fn pattern(text: &str, signs: PatternSyntax) -> Result<Pattern, PolicyError> {
    let pattern = Pattern::new(text, signs);
    pattern
        .variables()
        .try_for_each(keys::check)
        .map_err(|error| error.at(&format!("{text:?}")))?;
    Ok(pattern)
}

fn wrong(detail: impl Into<String>) -> PolicyError {
    PolicyError::new(PolicyFlaw::Syntax, detail)
}

/// Parses each text with `read`. `what` describes the expected form for the error message.
fn each<T>(
    texts: &[&str],
    what: &str,
    read: impl Fn(&str) -> Option<T>,
) -> Result<Vec<T>, PolicyError> {
    let read = |text: &&str| read(text).ok_or_else(|| wrong(format!("{text:?} is not {what}")));
    texts.iter().map(read).collect()
}

/// Whether `value` has the required order relative to at least one value of `all`.
fn has<T: PartialOrd>(order: OrderTest, value: &T, all: &[T]) -> bool {
    all.iter().any(|own| value.partial_cmp(own).is_some_and(order))
}

fn boolean(text: &str) -> Option<bool> {
    text.to_ascii_lowercase().parse().ok()
}

fn number(text: &str) -> Option<f64> {
    text.parse().ok().filter(|number: &f64| number.is_finite())
}

/// Parses seconds since 1970, or a format of the W3C note on dates, from `2030` to
/// `2030-01-31T12:00:00.5+01:00`. Returns nanoseconds since 1970.
fn date(text: &str) -> Option<i128> {
    let is_year = text.len() == 4;
    if let Some(seconds) = text.parse::<i64>().ok().filter(|_| !is_year) {
        return Some(i128::from(seconds) * 1_000_000_000);
    }
    let (day, clock) = text.split_once('T').unwrap_or((text, "00:00Z"));
    let zone_at = clock.find(['Z', '+', '-']).unwrap_or(clock.len());
    let (clock, zone) = clock.split_at(zone_at);
    let rest_of_day = match day.len() {
        4 => "-01-01",
        7 => "-01",
        _ => "",
    };
    let seconds = if clock.len() == 5 { ":00" } else { "" };
    let zone = if zone.is_empty() { "Z" } else { zone };
    let text = format!("{day}{rest_of_day}T{clock}{seconds}{zone}");
    Some(OffsetDateTime::parse(&text, &Rfc3339).ok()?.unix_timestamp_nanos())
}

/// Parses the six fields of an ARN into patterns. The last field includes any further colons.
fn arn(text: &str, variables: bool) -> Result<[Pattern; ARN_FIELDS], PolicyError> {
    let is_all = text == "*";
    let fields: Vec<&str> = text.splitn(ARN_FIELDS, ':').collect();
    let signs = PatternSyntax { wild: true, variables };
    let field = |at: usize| match fields.get(at) {
        _ if is_all => pattern("*", signs),
        Some(field) => pattern(field, signs),
        None => Err(wrong(format!("{text:?} is not an ARN; write six fields separated by colons"))),
    };
    Ok([field(0)?, field(1)?, field(2)?, field(3)?, field(4)?, field(5)?])
}

fn is_arn(values: &[&str], fields: &[Pattern; ARN_FIELDS], context: PolicyContext<'_>) -> bool {
    // Holdfast's ARNs have no account number, while policies written for AWS have one. An empty
    // account field therefore matches any pattern.
    let fits = |(at, (value, field)): (usize, (&&str, &Pattern))| {
        (at == ACCOUNT && value.is_empty()) || field.covers(value, context)
    };
    values.iter().zip(fields).enumerate().all(fits)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each format of the W3C's date note, and seconds since 1970, is parsed to the right time.
    /// Other text is refused.
    #[test]
    fn dates_are_read_in_each_form() {
        let rows = [
            ("2030", 1_893_456_000.0),
            ("2030-01", 1_893_456_000.0),
            ("2030-01-02", 1_893_542_400.0),
            ("2030-01-02T03:04Z", 1_893_553_440.0),
            ("2030-01-02T03:04:05Z", 1_893_553_445.0),
            ("2030-01-02T03:04:05", 1_893_553_445.0),
            ("2030-01-02T03:04:05.5+01:00", 1_893_549_845.5),
            ("2030-01-02T03:04-01:00", 1_893_557_040.0),
            ("1893553445", 1_893_553_445.0),
        ];
        for (text, seconds) in rows {
            assert_eq!(date(text), Some((seconds * 1e9) as i128), "{text}");
        }
        for text in
            ["", "soon", "2030-13", "2030-1-2", "2030-01-02T", "2030-01-02T03", "NaN", "inf", "*"]
        {
            assert_eq!(date(text), None, "{text}");
        }
    }

    /// A network contains the address just inside its boundary, and not the one just outside.
    /// Malformed networks are refused.
    #[test]
    fn networks_end_where_they_should() {
        let has = |network: &str, address: &str| {
            IpNetwork::read(network).expect(network).has(address.parse().expect(address))
        };
        for (network, inside, outside) in [
            ("10.0.0.0/8", "10.255.255.255", "11.0.0.0"),
            ("10.1.2.3/8", "10.0.0.0", "9.255.255.255"),
            ("10.0.0.1", "10.0.0.1", "10.0.0.2"),
            ("10.0.0.0/8", "::ffff:10.0.0.1", "::ffff:11.0.0.1"),
            ("::ffff:10.0.0.0/104", "10.0.0.1", "11.0.0.1"),
            ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
            ("::1", "::1", "::2"),
            ("0.0.0.0/0", "255.255.255.255", "::1"),
        ] {
            assert!(has(network, inside) && !has(network, outside), "{network}");
        }
        for text in [
            "",
            "10.0.0.0/33",
            "::/129",
            "10.0.0",
            "10.0.0.0/",
            "10.0.0.0/-1",
            "::ffff:10.0.0.0/95",
            "*",
        ] {
            assert_eq!(IpNetwork::read(text), None, "{text}");
        }
    }
}
