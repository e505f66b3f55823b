//! The libFuzzer program for [`PGOUTPUT`].

#![no_main]

use consortium_fuzz::PGOUTPUT;

libfuzzer_sys::fuzz_target!(init: PGOUTPUT.write_seeds(), |input: &[u8]| PGOUTPUT.fuzz(input));
