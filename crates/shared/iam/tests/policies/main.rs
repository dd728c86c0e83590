//! Parsing and evaluating policies.

mod budget;
mod dialects;
mod documents;
mod evaluation;
mod support;
