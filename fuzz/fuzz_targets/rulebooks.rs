//! The libFuzzer program for [`RULEBOOKS`].

#![no_main]

use consortium_fuzz::RULEBOOKS;

libfuzzer_sys::fuzz_target!(init: RULEBOOKS.write_seeds(), |input: &[u8]| RULEBOOKS.fuzz(input));
