//! Loads a Debian package index into a ledger, reads all of it back with proofs, and compares the
//! members' states.
//!
//! The input is in the format of deb822(5), as `apt-cache dumpavail` prints it. The program exits
//! with status 1 if anything differs.
//!
//! ```text
//! consortium dev --members 4 --dir ledger &
//! apt-cache dumpavail | cargo run --release --example index -- ledger
//! cargo run --release --example index -- ledger available.txt 5000      # 5000 packages at most
//! apt-cache dumpavail | cargo run --release --example index -- --faults new-directory
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::io::Read;
use std::path::PathBuf;
use std::time::Instant;

use clap::Parser;
use ledger::Ledger;

mod blocks;
mod faults;
mod ledger;
mod members;

type Failed = Box<dyn Error + Send + Sync>;

/// The number of outstanding submissions per client, which the client combines into groups.
const UNDER_WAY: usize = 512;

#[derive(Parser)]
#[command(about = "Load a package index into a ledger and read it back with proofs")]
struct Words {
    /// Directory of a running `consortium dev`, or a new directory with --faults
    folder: PathBuf,
    /// File that contains the package index, or `-` for standard input
    #[arg(default_value = "-")]
    file: String,
    /// Maximum number of packages to load
    #[arg(default_value_t = usize::MAX, hide_default_value = true)]
    packages: usize,
    /// Start two new ledgers, and compare a run in which members are frozen, restarted and killed
    /// with a run without faults
    #[arg(long)]
    faults: bool,
    /// How long to freeze a member, in seconds
    #[arg(long, default_value_t = 60, requires = "faults")]
    frozen: u64,
}

#[tokio::main]
async fn main() -> Result<(), Failed> {
    let words = Words::parse();
    let text = match words.file.as_str() {
        "-" => {
            let mut text = Vec::new();
            std::io::stdin().read_to_end(&mut text)?;
            text
        }
        file => fs::read(file)?,
    };
    let entries = packages(&String::from_utf8_lossy(&text), words.packages);
    println!("packages          {}", entries.len());
    if words.faults {
        faults::run(&words.folder, &entries, words.frozen).await?
    } else {
        load_twice(&Ledger::open(&words.folder)?, &entries).await?
    }
    println!("ok");
    Ok(())
}

/// Loads all entries under each of two prefixes at full speed, and checks the result.
async fn load_twice(ledger: &Ledger, entries: &[(String, String)]) -> Result<(), Failed> {
    let mut wanted = BTreeMap::new();
    for prefix in ["first", "second"] {
        let puts: Vec<(String, String)> = entries
            .iter()
            .map(|(name, value)| (format!("{prefix}/{name}"), value.clone()))
            .collect();
        let start = Instant::now();
        ledger.load(&puts, UNDER_WAY).await?;
        let seconds = start.elapsed().as_secs_f64();
        let rate = puts.len() as f64 / seconds;
        println!(
            "loaded {prefix:<10} {} in {seconds:.1} s, {rate:.0}/s",
            puts.len()
        );
        wanted.extend(puts);
    }
    ledger.check(&wanted).await
}

/// Parses the index into the `name/version` and the full stanza of each package.
fn packages(text: &str, most: usize) -> Vec<(String, String)> {
    let mut seen = BTreeSet::new();
    let stanzas = text.split("\n\n").filter_map(|stanza| {
        let field = |name: &str| stanza.lines().find_map(|line| line.strip_prefix(name));
        let (name, version) = (field("Package: ")?, field("Version: ")?);
        Some((format!("{name}/{version}"), stanza.to_owned()))
    });
    stanzas
        .filter(|(name, _)| seen.insert(name.clone()))
        .take(most)
        .collect()
}
