//! The committed Rust code matches `fabric.proto`. It is committed so that a build of the programs
//! need not compile the generator.

use std::{env, fs};

const COMMITTED: &str = "../generated/holdfast.fabric.v1.rs";
const CURRENT: &str = include_str!(concat!(env!("OUT_DIR"), "/holdfast.fabric.v1.rs"));

#[test]
fn generated_code_is_current() {
    if env::var_os("UPDATE_GENERATED").is_some() {
        fs::write(COMMITTED, CURRENT).expect(COMMITTED);
    }
    assert!(
        fs::read_to_string(COMMITTED).expect(COMMITTED) == CURRENT,
        "run `UPDATE_GENERATED=1 cargo test --workspace --test generated`"
    );
}
