//! Condition keys and variables as one policy sees them, within the budget of the decision.
//!
//! The budget limits the work of evaluating policies, and is counted in *steps* (see `budget`).

use crate::{
    ask::PermissionQuery,
    budget::StepMeter,
    dialect::{self, Dialect},
};

/// Steps for looking up a condition key, and for each value that is copied.
const LOOKUP_STEPS: usize = 48;

/// A request as one policy sees it.
#[derive(Clone, Copy)]
pub(crate) struct PolicyContext<'a> {
    pub ask: &'a PermissionQuery<'a>,
    pub dialect: Dialect,
    pub meter: &'a StepMeter,
}

impl PolicyContext<'_> {
    /// The values of a condition key; `None` if the request has none, or if the decision has run
    /// out of steps.
    pub fn values(&self, key: &str) -> Option<Vec<String>> {
        if self.meter.exceeds(LOOKUP_STEPS) {
            return None;
        }
        let values = match self.dialect {
            Dialect::Aws => self.ask.values(key),
            Dialect::Minio => dialect::minio_values(self.ask, key),
        }?;
        let steps = values.iter().map(|value| LOOKUP_STEPS + value.len()).sum();
        (!self.meter.exceeds(steps)).then_some(values)
    }

    /// The value of a policy variable. AWS needs a key with exactly one value. MinIO takes the
    /// first value, unless it is empty.
    pub fn variable(&self, key: &str) -> Option<String> {
        let mut values = self.values(key)?.into_iter();
        let first = values.next()?;
        let is_usable = match self.dialect {
            Dialect::Aws => values.next().is_none(),
            Dialect::Minio => !first.is_empty(),
        };
        is_usable.then_some(first)
    }
}
