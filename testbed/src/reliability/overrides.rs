//! The options that set one amount or seed, whatever `--percent` is.

use clap::value_parser;

#[derive(Debug, Default, PartialEq, clap::Args)]
#[command(next_help_heading = "Overrides of the amounts and seeds")]
pub(super) struct Overrides {
    /// powercut, rebuild, rot, hang: the random seed; 1 by default.
    #[arg(long)]
    pub seed: Option<u64>,
    /// powercut: number of power cuts of one drive; 0 skips them.
    #[arg(long)]
    pub runs: Option<u32>,
    /// powercut: number of power cuts of a whole cluster; 0 skips them.
    #[arg(long)]
    pub cluster_runs: Option<u32>,
    /// torture, moves: minutes per seed.
    #[arg(long)]
    pub minutes: Option<f64>,
    /// torture: the seeds, separated by commas.
    #[arg(long, value_delimiter = ',')]
    pub seeds: Option<Vec<u64>>,
    /// moves: the seeds, separated by commas.
    #[arg(long, value_delimiter = ',')]
    pub move_seeds: Option<Vec<u64>>,
    /// simulate: the range of seeds, such as 1..100.
    #[arg(long)]
    pub simulated_seeds: Option<String>,
    /// replication: the range of seeds.
    #[arg(long)]
    pub replication_seeds: Option<String>,
    /// rot: number of 4 KiB blocks to corrupt.
    #[arg(long)]
    pub blocks: Option<u32>,
    /// rot: number of rounds, each on a different drive of each node.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub rounds: Option<u32>,
    /// rebuild: megabytes of objects.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub megabytes: Option<u32>,
    /// rebuild: number of wipes, in this order: one drive, a second drive, two at once.
    #[arg(long)]
    pub wipes: Option<u32>,
    /// rebuild, hang: load in requests per second.
    #[arg(long, value_parser = value_parser!(u32).range(1..))]
    pub rate: Option<u32>,
    /// rebuild, hang: seconds to measure before and after the fault.
    #[arg(long)]
    pub seconds: Option<u32>,
}
