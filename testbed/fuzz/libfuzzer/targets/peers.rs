#![no_main]

use holdfast_fuzz::PEERS as TARGET;

libfuzzer_sys::fuzz_target!(init: TARGET.write_seeds(), |input: &[u8]| {
    TARGET.run(input);
});
