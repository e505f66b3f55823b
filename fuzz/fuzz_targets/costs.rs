//! The libFuzzer program for [`COSTS`].

#![no_main]

use consortium_fuzz::COSTS;

libfuzzer_sys::fuzz_target!(init: COSTS.write_seeds(), |input: &[u8]| COSTS.fuzz(input));
