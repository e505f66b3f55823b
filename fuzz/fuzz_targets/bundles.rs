//! The libFuzzer program for [`BUNDLES`].

#![no_main]

use consortium_fuzz::BUNDLES;

libfuzzer_sys::fuzz_target!(init: BUNDLES.write_seeds(), |input: &[u8]| BUNDLES.fuzz(input));
