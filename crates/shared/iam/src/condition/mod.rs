//! `Condition` elements, which a request must meet for a statement to apply.
//!
//! An operator has up to three parts, as in `ForAnyValue:StringNotLikeIfExists`. The middle part
//! compares one value of the request with the values in the policy. The prefix decides how several
//! values are treated, and the suffix how a missing key is treated.

mod operator;
mod values;

use crate::{
    Dialect, ask::UNKNOWN_ADDRESS, context::PolicyContext, dialect, error::PolicyError, json::Json,
    keys,
};

pub(crate) use operator::{Operator, SetQualifier};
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
    /// Reads a condition. `variables` is whether the policy's version supports variables.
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

    /// Finds an AWS account number that is compared with a condition key such as
    /// `aws:PrincipalAccount`. Such a value is a mistake, because these keys contain user names in
    /// Holdfast.
    pub(crate) fn account_number(&self) -> Option<&str> {
        let is_account = matches!(
            self.key.as_str(),
            "aws:principalaccount" | "aws:resourceaccount" | "s3:resourceaccount"
        );
        self.values.fixed().find(|text| is_account && is_account_number(text))
    }

    /// The condition keys that the condition uses, including those of its variables.
    pub fn keys(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.key.as_str()).chain(self.values.variables())
    }

    /// Whether the request meets the condition. `denies` is true for a Deny statement. A variable
    /// without a value matches nothing. In an Allow, such a variable also makes a negated condition
    /// fail if the request has the condition's key.
    pub fn is_met(&self, context: PolicyContext<'_>, denies: bool) -> bool {
        let is_met = self.is_met_by(context.values(&self.key), context, denies);
        let is_misread = context.dialect == Dialect::Minio
            && (self.tests_for_version()
                || self.tests_stored_tag() && dialect::sets_tags(context.ask));
        if !is_misread {
            return is_met;
        }
        // In these cases, MinIO's value of the key is not the true one: MinIO uses an empty string
        // for an absent version ID, and the request's tags in place of the stored object's tags.
        // Evaluate the condition with the true value too, and use the stricter of the two outcomes.
        let found = PolicyContext { dialect: Dialect::Aws, ..context }.values(&self.key);
        let is_truly_met = self.is_met_by(found, context, denies);
        if denies { is_met || is_truly_met } else { is_met && is_truly_met }
    }

    /// Whether this is `Null` on `s3:versionid`, a key that is never absent in MinIO.
    pub(crate) fn tests_for_version(&self) -> bool {
        matches!(self.values, ConditionValues::Absent(_)) && self.key == "s3:versionid"
    }

    pub(crate) fn tests_stored_tag(&self) -> bool {
        self.key.starts_with("s3:existingobjecttag/")
    }

    fn is_met_by(
        &self,
        found: Option<Vec<String>>,
        context: PolicyContext<'_>,
        denies: bool,
    ) -> bool {
        let Operator { quantity, is_negated, if_exists } = self.operator;
        let is_minio = context.dialect == Dialect::Minio;
        if let ConditionValues::Absent(expected) = &self.values {
            return context.meter.exceeds(expected.len()) || expected.contains(&found.is_none());
        }
        // Whether every value of the request must pass, rather than one. MinIO negates the result
        // for the whole set, while AWS negates the result for each value.
        let needs_all = match quantity {
            SetQualifier::One => is_negated,
            SetQualifier::All => !(is_minio && is_negated),
            SetQualifier::Any => is_minio && is_negated,
        };
        let Some(found) = found else {
            let is_ordered =
                matches!(self.values, ConditionValues::Numbers(..) | ConditionValues::Dates(..));
            return if_exists || (needs_all && !(is_minio && is_ordered));
        };
        if self.key == "aws:sourceip" && found == [UNKNOWN_ADDRESS] {
            return denies;
        }
        if is_negated && !denies && !self.values.have_variable_values(context) {
            return false;
        }
        let mut passes = found.iter().map(|value| self.values.cover(value, context) != is_negated);
        if needs_all { passes.all(|passes| passes) } else { passes.any(|passes| passes) }
    }
}

/// Removes the account numbers from IAM ARNs, because Holdfast's principal ARNs have none.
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
