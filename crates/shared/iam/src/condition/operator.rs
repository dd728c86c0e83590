//! Names of operators.

use std::cmp::Ordering;

use crate::error::{PolicyError, PolicyFlaw, hint};

/// How an operator looks at the values of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Operator {
    pub quantity: Quantity,
    /// `...Not...`: true for what the values of the policy are not.
    pub is_negated: bool,
    /// `...IfExists`: true for a request without the key.
    pub if_exists: bool,
}

/// How many values of a request must be right.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quantity {
    /// There should be one. Of several one must be right, or with a negation all.
    One,
    /// `ForAllValues:`, also true when there are none.
    All,
    /// `ForAnyValue:`, never true when there are none.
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

/// Which orders of the request's value and the policy's are right.
pub(crate) type OrderTest = fn(Ordering) -> bool;

/// Names, whether they are negations, and what they compare.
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
    /// Reads a name as a policy has it.
    pub fn new(name: &str) -> Result<(Self, ValueTest), PolicyError> {
        let (quantity, rest) = match name.split_once(':') {
            Some(("ForAllValues", rest)) => (Quantity::All, rest),
            Some(("ForAnyValue", rest)) => (Quantity::Any, rest),
            _ => (Quantity::One, name),
        };
        let (rest, if_exists) =
            rest.strip_suffix("IfExists").map_or((rest, false), |rest| (rest, true));
        let row = OPERATORS.iter().find(|(known, ..)| *known == rest);
        let is_plain = quantity == Quantity::One && !if_exists;
        // "Null" asks whether the key is there, and leaves nothing for the others to ask.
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
