//! Goal: what decisions cost does not creep up. Method: those of a usual request beside plain work of the same kind, so that neither a
//! slow machine nor a build without optimisation matters. `examples/cost` judges the time itself.

#[allow(dead_code, reason = "the example uses all of it")]
#[path = "../examples/cost/load.rs"]
mod load;

use std::hint::black_box;

use load::{HOME, directory, quickest, request, usual};

/// Decisions may take this many times as long as the plain work. They take four fifths of its time.
const TIMES_MAX: u32 = 4;

/// Searches the texts of ten policies for what is asked for, a word at a time.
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
