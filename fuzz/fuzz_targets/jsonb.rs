//! The libFuzzer program for [`JSONB`].

#![no_main]

use consortium_fuzz::JSONB;

libfuzzer_sys::fuzz_target!(init: JSONB.write_seeds(), |input: &[u8]| JSONB.fuzz(input));
