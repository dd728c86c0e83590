//! `Condition` elements: what must be so for a statement to count.
//!
//! An operator has three parts: `ForAnyValue:`, `StringNotLike`, `IfExists`. The middle one compares one value of the
//! request with those of the policy. The others say what several values mean, or none.

mod operator;
mod values;

use crate::{ask::Ask, error::PolicyError, json::Json, keys};

pub(crate) use operator::{Operator, Quantity};
pub(crate) use values::ConditionValues;
pub use values::IpNetwork;

/// One operator on one key.
#[derive(Debug, Clone)]
pub(crate) struct Condition {
    /// In lower case.
    pub key: String,
    pub operator: Operator,
    pub values: ConditionValues,
}

impl Condition {
    /// Reads one of a policy. `variables`: whether its version has them.
    pub fn new(
        operator: &str,
        key: &str,
        values: &Json,
        variables: bool,
    ) -> Result<Self, PolicyError> {
        let (operator, form) = Operator::new(operator)?;
        keys::check(key)?;
        let is_user = key.eq_ignore_ascii_case("aws:PrincipalArn");
        let accountless = if is_user { accountless(values) } else { None };
        let values = ConditionValues::new(form, accountless.as_ref().unwrap_or(values), variables)
            .map_err(|error| error.at(key))?;
        Ok(Self { key: key.to_ascii_lowercase(), operator, values })
    }

    /// An account's number where users' names are expected, which no request has here.
    pub(crate) fn account_number(&self) -> Option<&str> {
        let is_account = matches!(
            self.key.as_str(),
            "aws:principalaccount" | "aws:resourceaccount" | "s3:resourceaccount"
        );
        self.values.fixed().find(|text| is_account && is_account_number(text))
    }

    /// The keys that it asks for, those of variables too.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.key.as_str()).chain(self.values.variables())
    }

    /// Whether it is so. In doubt a Deny counts and an Allow does not.
    pub fn is_met(&self, ask: &Ask<'_>, denies: bool) -> bool {
        let Operator { quantity, is_negated, if_exists } = self.operator;
        let found = ask.values(&self.key);
        if let ConditionValues::Absent(expected) = &self.values {
            return expected.contains(&found.is_none());
        }
        let Some(found) = found else {
            return if_exists
                || quantity == Quantity::All
                || (quantity == Quantity::One && is_negated);
        };
        // "Not the own folder" says nothing of somebody without one.
        if is_negated && !denies && !self.values.are_clear(ask) {
            return false;
        }
        let mut fits = found.iter().map(|value| self.values.cover(value, ask) != is_negated);
        match quantity {
            Quantity::All => fits.all(|fits| fits),
            Quantity::Any => fits.any(|fits| fits),
            Quantity::One if is_negated => fits.all(|fits| fits),
            Quantity::One => fits.any(|fits| fits),
        }
    }
}

/// Texts of a policy without the numbers of accounts in names of users: there is one account here, and it has none.
fn accountless(values: &Json) -> Option<Json> {
    let without = |text: &str| match text.splitn(6, ':').collect::<Vec<_>>()[..] {
        ["arn", partition, "iam", region, account, name] if is_account_number(account) => {
            format!("arn:{partition}:iam:{region}::{name}")
        }
        _ => text.to_owned(),
    };
    let texts = values.texts()?.into_iter();
    Some(Json::List(texts.map(|text| Json::Text(without(text))).collect()))
}

fn is_account_number(text: &str) -> bool {
    text.len() == 12 && text.bytes().all(|byte| byte.is_ascii_digit())
}
