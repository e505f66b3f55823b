//! The libFuzzer program for [`WORKBOOKS`].

#![no_main]

use consortium_fuzz::WORKBOOKS;

libfuzzer_sys::fuzz_target!(init: WORKBOOKS.write_seeds(), |input: &[u8]| WORKBOOKS.fuzz(input));
