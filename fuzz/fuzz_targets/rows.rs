//! The libFuzzer program for [`ROWS`].

#![no_main]

use consortium_fuzz::ROWS;

libfuzzer_sys::fuzz_target!(init: ROWS.write_seeds(), |input: &[u8]| ROWS.fuzz(input));
