//! Unpacks a workbook in a copy of this program that has limits on its memory and its time.
//!
//! The child reads the whole file from its standard input, writes the rows to its standard output,
//! and ends with the notes or the fault on its standard error. Exceeding a limit kills it.

use std::ffi::OsString;
use std::io::{self, BufWriter, Cursor, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode, Stdio};
use std::sync::{Mutex, PoisonError};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::{Fault, damaged};

/// The first argument of the child. Its memory in MiB and the wanted sheet follow.
const ARGUMENT: &str = "--unpack-workbook";
/// The part of the child's memory that the rows may take in its parent.
const ROWS_DIVISOR: u64 = 4;
/// The child gets one second of processor time for this much memory.
const MIB_PER_SECOND: u64 = 8;

/// Lets only one child run at a time, so that their limits do not add up.
static TURN: Mutex<()> = Mutex::new(());

type Outcome = Result<Vec<String>, Fault>;

fn own_program() -> io::Result<Command> {
    // This path still works after an upgrade has replaced the program's file.
    if cfg!(target_os = "linux") {
        return Ok(Command::new("/proc/self/exe"));
    }
    Ok(Command::new(std::env::current_exe()?))
}

/// Lets a child with `mib_max` of memory write the `rows` of a sheet.
pub(super) fn unpack(
    mut input: impl Read,
    wanted: Option<&str>,
    mib_max: u64,
    rows: &mut impl Write,
) -> io::Result<Outcome> {
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    let mut child = own_program()?
        .args([ARGUMENT, &mib_max.to_string()])
        .args(wanted)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;

    // Each pipe is closed after its use, so the child ends even if a copy fails.
    let sent = io::copy(&mut input, &mut child.stdin.take().expect("it is piped"));
    let received = io::copy(&mut child.stdout.take().expect("it is piped"), rows);
    let ended = child.wait_with_output()?;
    received?;

    // A failed allocation and the end of its time both kill the child with a signal.
    if ended.status.code().is_none() {
        return Ok(Err(Fault::Large));
    }
    let Ok(outcome) = serde_json::from_slice::<Outcome>(&ended.stderr) else {
        return Ok(Err(damaged(String::from_utf8_lossy(&ended.stderr).trim())));
    };
    if outcome.is_ok() {
        sent?;
    }
    Ok(outcome)
}

/// Unpacks a workbook and returns the exit code, if an import has started this process for that.
/// `arguments` start with the program's name.
pub fn unpack_if_child(arguments: &[OsString]) -> Option<ExitCode> {
    let [_, first, mib_max, rest @ ..] = arguments else {
        return None;
    };
    if first != ARGUMENT {
        return None;
    }
    let mib_max: u64 = mib_max.to_str()?.parse().ok()?;
    let wanted = rest.first().and_then(|name| name.to_str());

    let outcome = limit(mib_max, &arguments[1..]).map_err(damaged);
    let outcome = outcome.and_then(|()| serve(wanted, (mib_max << 20) / ROWS_DIVISOR));
    Some(match serde_json::to_writer(io::stderr(), &outcome) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    })
}

/// Sets the limits, and starts the program again under them. An allocator reserves memory before
/// `main` runs, and a later limit would not apply to that.
fn limit(mib_max: u64, arguments: &[OsString]) -> io::Result<()> {
    let mut has_changed = false;
    for (resource, most) in [
        (Resource::Data, mib_max << 20),
        (Resource::Cpu, mib_max / MIB_PER_SECOND),
        // A core dump would contain the workbook.
        (Resource::Core, 0),
    ] {
        if getrlimit(resource)
            .current
            .is_none_or(|current| current > most)
        {
            let current = Some(most);
            setrlimit(
                resource,
                Rlimit {
                    current,
                    maximum: current,
                },
            )?;
            has_changed = true;
        }
    }

    if has_changed {
        return Err(own_program()?.args(arguments).exec());
    }
    Ok(())
}

fn serve(wanted: Option<&str>, bytes_max: u64) -> Outcome {
    let mut file = Vec::new();
    io::stdin()
        .read_to_end(&mut file)
        .map_err(|_| Fault::Large)?;

    let mut rows = BufWriter::new(io::stdout().lock());
    let notes = super::unpack(Cursor::new(file), wanted, bytes_max, &mut rows)?;
    rows.flush().map_err(damaged)?;
    Ok(notes)
}
