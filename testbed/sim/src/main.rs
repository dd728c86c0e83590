//! Runs one seed of the cluster simulation.

fn main() {}
