//! Prints the costliest operations that the target `costs` has found, and the costliest blocks.

use std::fs;
use std::path::Path;

fn main() {
    let corpus = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus/costs");
    let files = fs::read_dir(corpus).into_iter().flatten().flatten();
    let inputs = files.filter_map(|file| fs::read(file.path()).ok());
    print!("{}", consortium_fuzz::costs_report(inputs.collect()));
}
