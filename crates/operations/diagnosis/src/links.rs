//! Reports the links between nodes that do not work.

use crate::{Reports, problem::Problem};

#[cfg(test)]
pub(crate) const CODES: &[crate::problem::Code] = &[];

pub(crate) const fn find(_: &Reports<'_>) -> Vec<Problem> {
    Vec::new()
}
