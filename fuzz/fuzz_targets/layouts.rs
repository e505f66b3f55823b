//! The libFuzzer program for [`LAYOUTS`].

#![no_main]

use consortium_fuzz::LAYOUTS;

libfuzzer_sys::fuzz_target!(init: LAYOUTS.write_seeds(), |input: &[u8]| LAYOUTS.fuzz(input));
