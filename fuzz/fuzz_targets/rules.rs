//! The libFuzzer program for [`RULES`].

#![no_main]

use consortium_fuzz::RULES;

libfuzzer_sys::fuzz_target!(init: RULES.write_seeds(), |input: &[u8]| RULES.fuzz(input));
