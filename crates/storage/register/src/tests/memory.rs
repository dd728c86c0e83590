//! What a drive's state takes in memory.

use super::*;

/// Goal: a register takes the memory that a memtable counts for it. Its first entry once took room for four, and kept it until
/// it was settled. Method: the room after each accept.
#[test]
fn a_register_has_no_spare_room() {
    let mut register = RegisterState::default();
    for tick in 1..=3 {
        register.accept(held(tick.into(), ballot(tick)));
        assert_eq!(register.entries.capacity() as u64, tick);
    }
}
