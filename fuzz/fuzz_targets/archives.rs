//! The libFuzzer program for [`ARCHIVES`].

#![no_main]

use consortium_fuzz::ARCHIVES;

libfuzzer_sys::fuzz_target!(init: ARCHIVES.write_seeds(), |input: &[u8]| ARCHIVES.fuzz(input));
