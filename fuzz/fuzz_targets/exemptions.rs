//! The libFuzzer program for [`EXEMPTIONS`].

#![no_main]

use consortium_fuzz::EXEMPTIONS;

libfuzzer_sys::fuzz_target!(init: EXEMPTIONS.write_seeds(), |input: &[u8]| EXEMPTIONS.fuzz(input));
