//! Whole clusters from a seed: torture's clients and checkers against simulated machines.
//!
//! `testbed simulate` starts `holdfast-sim` once for each seed. That program provides the
//! [`Simulator`], runs the [`Scenario`] on it, and prints the [`Report`].
//!
//! | Module | Job |
//! |---|---|
//! | `batch` | The command, which runs many seeds |
//! | `selection` | The options that limit what a seed may pick |
//! | `plan` | What a seed picks |
//! | `scenario` | The phases of one run |
//! | `cluster` | The simulated nodes and their settings |
//! | `workloads` | The clients and their final checks |
//! | `faults` | The steps of each fault |
//! | `disaster` | The runs in which a fault lasts until the operator repairs it |
//! | `operator` | The recovery that follows the advice of `adminctl status` |
//! | `problems` | That advice, by its codes and parts |
//! | `inventory` | What the drives hold and lack |
//! | `pools` | The operator who retires and removes the first pool |
//! | `replication` | The runs of two clusters that replicate |
//! | `tiers` | The runs of a cluster with a faulty tier |
//! | `history` | The clients' changes in those two kinds of runs, and which reads they allow |
//! | `waiting` | Waiting for a state |
//! | `report` | The result of a seed, and the summary of many |

pub(crate) mod batch;
mod cluster;
mod disaster;
mod faults;
mod history;
mod inventory;
mod operator;
mod plan;
mod pools;
mod problems;
mod replication;
mod report;
mod scenario;
mod selection;
mod tiers;
mod waiting;
mod workloads;

pub use self::{
    cluster::{CLIENT_HOST, Simulator},
    report::Report,
    scenario::Scenario,
};
