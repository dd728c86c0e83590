//! What is searched exhaustively: set sizes, who is at work, and what goes wrong.

use holdfast_types::{Parity, Quorum};

use super::super::config::{Budgets, Config, Faults, Plan, Settles, set_name};

/// Who is at work: a name, whether the bucket is versioned, the clients' scripts.
type Mix = (&'static str, bool, &'static [&'static [Plan]]);

const MIXES: [Mix; 11] = [
    ("put", false, &[&[Plan::Put]]),
    ("put-get", false, &[&[Plan::Put], &[Plan::Get]]),
    ("put-get-get", false, &[&[Plan::Put], &[Plan::Get, Plan::Get]]),
    ("put-put", false, &[&[Plan::Put], &[Plan::Put]]),
    ("overwrite", false, &[&[Plan::Put], &[Plan::Put]]),
    ("put-delete", false, &[&[Plan::Put], &[Plan::Delete]]),
    ("put-then-delete", false, &[&[Plan::Put, Plan::Delete]]),
    ("put-create", false, &[&[Plan::Put], &[Plan::Create]]),
    ("create-create", false, &[&[Plan::Create], &[Plan::Create]]),
    ("versions", true, &[&[Plan::Put], &[Plan::Put]]),
    ("version-gone", true, &[&[Plan::Put, Plan::DeleteVersion]]),
];

/// What goes wrong: a name, lost messages, restarts of drives, clients that vanish, and whether what was
/// chosen is settled. A lost message is given up by its caller and stays on its way, so that it stands
/// for a late one as well.
type FaultCase = (&'static str, u32, u32, u32, Settles);

const FAULT_CASES: [FaultCase; 5] = [
    ("quiet", 0, 0, 0, Settles::Never),
    ("lost", 1, 0, 0, Settles::Never),
    ("restart", 0, 1, 0, Settles::Never),
    ("crash", 0, 0, 1, Settles::Never),
    ("settled", 0, 0, 0, Settles::Always),
];

/// Ballots drawn anew by all coordinators together, by the size of the set.
const REDRAWS: [u32; 3] = [1, 0, 0];

/// Sets of 3 to 5 drives with half of them as parity, and one with less.
fn sets() -> impl Iterator<Item = Quorum> {
    (3..=5).map(Quorum::with_default_parity).chain(Quorum::new(4, Parity(Some(1))))
}

/// The scenarios: `n4-put-delete-lost` is four drives, a writer beside a deleter, one message lost.
pub fn names() -> Vec<String> {
    let mut names = Vec::new();
    for set in sets().map(set_name) {
        for (mix, ..) in MIXES {
            names.extend(FAULT_CASES.map(|(fault_case, ..)| format!("{set}-{mix}-{fault_case}")));
        }
    }
    names
}

/// The configuration of a name.
pub fn config(name: &str) -> Option<Config> {
    let (set, rest) = name.split_once('-')?;
    let quorum = sets().find(|quorum| set_name(*quorum) == set)?;
    let (mix, fault_case) = rest.rsplit_once('-')?;
    let (_, versioned, scripts) = *MIXES.iter().find(|(name, ..)| *name == mix)?;
    let found = FAULT_CASES.iter().find(|(name, ..)| *name == fault_case)?;
    let (_, timeouts, restarts, crashes, settles) = *found;
    let redraws = REDRAWS[usize::from(quorum.n() - 3)];
    let budgets = Budgets { timeouts, restarts, crashes, redraws, ..Budgets::NONE };
    let scripts = scripts.iter().map(|script| script.to_vec()).collect();
    let faults = Faults::Restarts;
    // The Read after a refusal multiplies the states, so only one mix has it.
    let last_writer_wins = mix == "overwrite";
    Some(Config {
        quorum,
        versioned,
        faults,
        scripts,
        budgets,
        drawn: false,
        settles,
        last_writer_wins,
        withdraws: false,
    })
}
