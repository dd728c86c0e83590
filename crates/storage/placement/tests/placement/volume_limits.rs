//! Volume arguments beyond the limits are refused before their expansion takes much memory.

use holdfast_placement::parse_volumes;
use holdfast_types::mutant::peak_allocated_bytes;

fn assert_refused_early(arguments: &[String], cause: &str) {
    let peak = peak_allocated_bytes(|| {
        let error = parse_volumes(arguments).expect_err("beyond a limit");
        assert!(error.to_string().ends_with(cause), "{error}");
    });
    assert!(peak < 8 << 20, "{peak} bytes");
}

#[test]
fn too_many_drives_in_all_arguments() {
    let pools: Vec<_> = (0..40).map(|pool| format!("/p{pool}/d{{1...16384}}")).collect();
    assert!(parse_volumes(&pools[..1]).is_ok());
    assert_refused_early(&pools, "more than 16384 drives");
}

#[test]
fn an_overlong_argument() {
    let long = |bytes, drives| [format!("http://node/{}{{1...{drives}}}", "d".repeat(bytes))];
    assert!(parse_volumes(&long(3_070, 4)).is_ok());
    assert_refused_early(&long(10_000, 16_384), "too long");
}
