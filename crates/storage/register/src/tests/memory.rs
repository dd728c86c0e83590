//! The memory use of a drive's state.

use super::*;

/// A register uses only the memory that a memtable counts for it. With the default growth of a
/// `Vec`, its first entry would allocate space for four.
#[test]
fn a_register_has_no_spare_room() {
    let mut register = RegisterState::default();
    for tick in 1..=3 {
        register.accept(held(tick.into(), ballot(tick)));
        assert_eq!(register.entries.capacity() as u64, tick);
    }
}
