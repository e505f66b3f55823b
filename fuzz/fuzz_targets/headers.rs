//! The libFuzzer program for [`HEADERS`].

#![no_main]

use consortium_fuzz::HEADERS;

libfuzzer_sys::fuzz_target!(init: HEADERS.write_seeds(), |input: &[u8]| HEADERS.fuzz(input));
