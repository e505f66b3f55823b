//! The libFuzzer program for [`OPERATIONS`].

#![no_main]

use consortium_fuzz::OPERATIONS;

libfuzzer_sys::fuzz_target!(init: OPERATIONS.write_seeds(), |input: &[u8]| OPERATIONS.fuzz(input));
