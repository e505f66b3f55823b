//! The libFuzzer program for [`SHEETS`].

#![no_main]

use consortium_fuzz::SHEETS;

libfuzzer_sys::fuzz_target!(init: SHEETS.write_seeds(), |input: &[u8]| SHEETS.fuzz(input));
