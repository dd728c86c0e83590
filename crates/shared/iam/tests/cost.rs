//! Guards against regressions in the cost of policy decisions. The time is compared with that of a
//! similar baseline, so that a slow machine or an unoptimised build does not matter.
//! `examples/cost` checks the absolute time.

#[allow(dead_code, reason = "the example uses all of it")]
#[path = "../examples/cost/load.rs"]
mod load;

use std::hint::black_box;

use load::{HOME, directory, quickest, request, usual};

/// Decisions may take this many times as long as the baseline. They typically take 0.8 times as
/// long.
const TIMES_MAX: u32 = 4;

/// The baseline: searches the texts of ten policies for the resource, word by word.
fn plain_work(texts: &[String]) -> usize {
    let found = |text: &String| text.split('"').filter(|word| HOME.starts_with(*word)).count();
    texts.iter().map(found).sum()
}

#[test]
fn decisions_stay_cheap() {
    let (directory, texts) = (directory(), (0..10).map(usual).collect::<Vec<_>>());
    let plain = quickest(20, || black_box(plain_work(&texts)));
    for action in ["s3:GetObject", "s3:PutObject"] {
        let decisions = quickest(20, || request(&directory, action));
        assert!(
            decisions < plain * TIMES_MAX,
            "{action}: {decisions:?}, and the plain work {plain:?}"
        );
    }
}
