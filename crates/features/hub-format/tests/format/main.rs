//! Seeded tests of the commit list parser, and of writers that race with deletions.

mod lists;
mod races;
