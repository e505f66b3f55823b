//! The libFuzzer program for [`DOCUMENTS`].

#![no_main]

use consortium_fuzz::DOCUMENTS;

libfuzzer_sys::fuzz_target!(init: DOCUMENTS.write_seeds(), |input: &[u8]| DOCUMENTS.fuzz(input));
