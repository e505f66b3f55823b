//! Compares the time of `import` with that of `submit -`, and measures the memory of `import`.
//!
//! Each command writes the same entries to a new ledger, in an order that is not that of their
//! keys. The import is then repeated, which must write nothing.

use std::fs::{self, File};
use std::io::{BufWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};

use super::export::peak_kib_of;
use super::records::Ledger;
use super::{Plan, temporary_dir};

#[derive(Args)]
pub(crate) struct Arguments {
    /// Number of rows
    #[arg(long, default_value_t = 1_000_000)]
    rows: u64,
}

const RATIO_MAX: f64 = 1.5;
const PEAK_MIB_MAX: u64 = 128;
const SAMPLE_PAUSE: Duration = Duration::from_millis(20);

pub(crate) fn run(plan: &Plan, arguments: &Arguments) -> Value {
    let (folder, rows) = (temporary_dir(), arguments.rows);
    let [sheet, lines, report] = ["rows.csv", "lines", "report"].map(|it| folder.path().join(it));
    write_inputs(rows, &sheet, &lines).expect("a writable directory");
    let command = |ledger: &Ledger, words: &[&str]| {
        let mut command = Command::new(&plan.program);
        let members = &ledger.members;
        command.args(words).arg("--genesis").arg(members.genesis());
        command.args(["--api", &members.apis().join(",")]);
        command.env("CONSORTIUM_HOME", folder.path().join("home"));
        command
    };

    let ledger = Ledger::start(plan, "records", false);
    let mut submit = command(&ledger, &["submit", "-"]);
    submit.stdin(File::open(&lines).expect("the input exists"));
    let submitted = measure(submit.stdout(Stdio::null()));
    drop(ledger);

    let (ledger, mut violations) = (Ledger::start(plan, "records", false), Vec::new());
    let [imported, repeated] = ["created", "unchanged"].map(|outcome| {
        let mut import = command(&ledger, &["import", "--prefix=claims/", "--key-column=id"]);
        import
            .arg(&sheet)
            .args(["--types=amount=number", "-o", "json"]);
        let figure = measure(import.stdout(File::create(&report).expect("a writable directory")));
        let counts: Value =
            serde_json::from_slice(&fs::read(&report).expect("it exists")).expect("JSON");
        if counts[outcome] != rows || figure.peak_mib > PEAK_MIB_MAX {
            violations.push(format!(
                "expected {rows} {outcome} rows: {counts}, {figure:?}"
            ));
        }
        figure
    });
    let ratio = imported.seconds / submitted.seconds;
    if ratio > RATIO_MAX {
        violations.push(format!("import took {ratio:.2} times as long as submit"));
    }
    let facts = json!({
        "rows": rows, "submit": submitted, "import": imported, "import_again": repeated,
        "ratio": ratio,
    });
    json!({ "campaign": "import", "facts": facts, "violations": violations })
}

fn write_inputs(rows: u64, sheet: &Path, lines: &Path) -> std::io::Result<()> {
    let mut sheet = BufWriter::new(File::create(sheet)?);
    let mut lines = BufWriter::new(File::create(lines)?);
    writeln!(sheet, "id,name,amount,due,status")?;
    for row in 0..rows {
        // The factor is coprime to the modulus, so the ids are all different.
        let id = format!("C-{:09}", row * 387_420_489 % 1_000_000_000);
        let (name, amount) = (format!("Customer {row}"), format!("{}.50", row % 9_000));
        let due = format!("2026-03-{:02}", 1 + row % 28);
        writeln!(sheet, "{id},{name},{amount},{due},open")?;
        let fields = format!(r#""amount":{amount},"due":"{due}","id":"{id}","name":"{name}""#);
        writeln!(lines, r#"put claims/{id} {{{fields},"status":"open"}}"#)?;
    }
    sheet.flush()?;
    lines.flush()
}

#[derive(Debug, Serialize)]
struct Figure {
    seconds: f64,
    peak_mib: u64,
}

fn measure(command: &mut Command) -> Figure {
    let (begun, mut peak_kib) = (Instant::now(), None);
    let mut child = command.spawn().expect("the program starts");
    let status = loop {
        peak_kib = peak_kib.max(peak_kib_of(child.id()));
        if let Some(status) = child.try_wait().expect("a child process") {
            break status;
        }
        std::thread::park_timeout(SAMPLE_PAUSE);
    };
    assert!(status.success(), "{command:?}");
    Figure {
        seconds: begun.elapsed().as_secs_f64(),
        peak_mib: peak_kib.unwrap_or_default() >> 10,
    }
}
