//! The libFuzzer program for [`PROOFS`].

#![no_main]

use consortium_fuzz::PROOFS;

libfuzzer_sys::fuzz_target!(init: PROOFS.write_seeds(), |input: &[u8]| PROOFS.fuzz(input));
