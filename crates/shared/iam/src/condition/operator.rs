//! Parses the names of condition operators.

use std::cmp::Ordering;

use crate::error::{PolicyError, PolicyFlaw, hint};

/// How an operator combines the comparisons of a request's values.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operator {
    pub quantity: SetQualifier,
    /// `...Not...`: a value passes if it matches none of the policy's values.
    pub is_negated: bool,
    /// `...IfExists`: true for a request without the key.
    pub if_exists: bool,
}

/// How many of a request's values must pass, in AWS's dialect. `Condition::is_met_by` has MinIO's
/// differences.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SetQualifier {
    /// No prefix: one value is expected. If there are several, one must pass, or all of them for a
    /// negated operator.
    One,
    /// `ForAllValues:`, which is also true if there are no values.
    All,
    /// `ForAnyValue:`, which is false if there are no values.
    Any,
}

/// How one value is compared.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ValueTest {
    Text { wild: bool },
    TextOfAnyCase,
    Arn,
    Number(OrderTest),
    Date(OrderTest),
    Bool,
    Binary,
    Address,
    Absent,
}

/// Whether the ordering of the request's value relative to the policy's value passes.
pub(crate) type OrderTest = fn(Ordering) -> bool;

/// Each operator's name, whether it is negated, and how it compares.
const OPERATORS: [(&str, bool, ValueTest); 27] = [
    ("StringEquals", false, ValueTest::Text { wild: false }),
    ("StringNotEquals", true, ValueTest::Text { wild: false }),
    ("StringEqualsIgnoreCase", false, ValueTest::TextOfAnyCase),
    ("StringNotEqualsIgnoreCase", true, ValueTest::TextOfAnyCase),
    ("StringLike", false, ValueTest::Text { wild: true }),
    ("StringNotLike", true, ValueTest::Text { wild: true }),
    ("NumericEquals", false, ValueTest::Number(Ordering::is_eq)),
    ("NumericNotEquals", true, ValueTest::Number(Ordering::is_eq)),
    ("NumericLessThan", false, ValueTest::Number(Ordering::is_lt)),
    ("NumericLessThanEquals", false, ValueTest::Number(Ordering::is_le)),
    ("NumericGreaterThan", false, ValueTest::Number(Ordering::is_gt)),
    ("NumericGreaterThanEquals", false, ValueTest::Number(Ordering::is_ge)),
    ("DateEquals", false, ValueTest::Date(Ordering::is_eq)),
    ("DateNotEquals", true, ValueTest::Date(Ordering::is_eq)),
    ("DateLessThan", false, ValueTest::Date(Ordering::is_lt)),
    ("DateLessThanEquals", false, ValueTest::Date(Ordering::is_le)),
    ("DateGreaterThan", false, ValueTest::Date(Ordering::is_gt)),
    ("DateGreaterThanEquals", false, ValueTest::Date(Ordering::is_ge)),
    ("Bool", false, ValueTest::Bool),
    ("BinaryEquals", false, ValueTest::Binary),
    ("IpAddress", false, ValueTest::Address),
    ("NotIpAddress", true, ValueTest::Address),
    ("ArnEquals", false, ValueTest::Arn),
    ("ArnNotEquals", true, ValueTest::Arn),
    ("ArnLike", false, ValueTest::Arn),
    ("ArnNotLike", true, ValueTest::Arn),
    ("Null", false, ValueTest::Absent),
];

impl Operator {
    /// Parses an operator's name, including its prefix and suffix.
    pub fn new(name: &str) -> Result<(Self, ValueTest), PolicyError> {
        let (quantity, rest) = match name.split_once(':') {
            Some(("ForAllValues", rest)) => (SetQualifier::All, rest),
            Some(("ForAnyValue", rest)) => (SetQualifier::Any, rest),
            _ => (SetQualifier::One, name),
        };
        let (rest, if_exists) =
            rest.strip_suffix("IfExists").map_or((rest, false), |rest| (rest, true));
        let row = OPERATORS.iter().find(|(known, ..)| *known == rest);
        let is_plain = quantity == SetQualifier::One && !if_exists;
        // `Null` tests only whether the key is present, so it takes no prefix or suffix.
        let row = row.filter(|(.., form)| is_plain || !matches!(form, ValueTest::Absent));
        let Some(&(_, is_negated, form)) = row else {
            let nearest = hint(rest, OPERATORS.iter().map(|(known, ..)| *known));
            return Err(PolicyError::new(
                PolicyFlaw::Operator,
                format!("unknown condition operator {name:?}{nearest}"),
            ));
        };
        Ok((Self { quantity, is_negated, if_exists }, form))
    }
}
