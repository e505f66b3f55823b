//! The libFuzzer program for [`FRAMES`].

#![no_main]

use consortium_fuzz::FRAMES;

libfuzzer_sys::fuzz_target!(init: FRAMES.write_seeds(), |input: &[u8]| FRAMES.fuzz(input));
