//! Key files whose secret is encrypted by the operator's own program, such as a client of a KMS.
//!
//! `CONSORTIUM_KEY_COMMAND` names the program. It is run with the argument `encrypt` or `decrypt`,
//! and converts its standard input to its standard output. The plain text is the secret's 64
//! hexadecimal digits. In place of the line `secret`, the file has the lines `public` and
//! `protected`.
//!
//! Invariants:
//! - The program's name never comes from a file, because root runs commands in directories that the
//!   member's user can write to. Enforced by `command`.
//! - A secret is stored in encrypted form only after it has been decrypted again. Enforced by
//!   `protected_file`.
//! - A process keeps each secret that it has decrypted, so a running member does not depend on the
//!   KMS. Enforced by `decrypt`.
//! - A process never runs the program again after its credentials were rejected, because an HSM
//!   locks itself after a few wrong PINs. Enforced by `run`.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use consortium_crypto::{PublicKey, SecretKey};
use consortium_util::text_file;
use zeroize::Zeroizing;

/// The environment variable that names the program.
pub const COMMAND_VARIABLE: &str = "CONSORTIUM_KEY_COMMAND";
/// The maximum size of a key file.
pub const FILE_BYTES_MAX: u64 = 17 << 10;
/// The maximum size of the program's output, which is stored in hexadecimal.
const OUTPUT_BYTES_MAX: usize = 8 << 10;
/// How long the program may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to check whether a program that has closed its output has also exited.
const EXIT_POLL: Duration = Duration::from_millis(2);
/// How long a failure is remembered, because a member keeps retrying unusable files.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// The exit status with which the program reports rejected credentials (`EX_NOPERM`).
const REJECTED_STATUS: i32 = 77;
/// The start of the names of PKCS #11's errors about a PIN. Tools such as `pkcs11-tool` print
/// these names, but exit with the same status as after any other failure.
const PIN_ERROR: &[u8] = b"CKR_PIN_";
/// How long to wait for the rest of the error messages of a program that has failed.
const MESSAGES_TIMEOUT: Duration = Duration::from_secs(2);

/// The program is not set, failed or returned another key. It is the source of an [`io::Error`].
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct CommandError(String);

/// The outcome of an attempt to decrypt a secret.
struct Attempt {
    at: Instant,
    seed: Result<Zeroizing<[u8; 32]>, CommandError>,
}

static ATTEMPTS: Mutex<BTreeMap<Vec<u8>, Attempt>> = Mutex::new(BTreeMap::new());

static IS_REJECTED: AtomicBool = AtomicBool::new(false);

/// Returns whether the program has reported a wrong PIN or other rejected credentials. If so, the
/// process should exit in a way that tells its supervisor not to start it again.
pub fn credentials_were_rejected() -> bool {
    IS_REJECTED.load(Ordering::Relaxed)
}

fn command() -> Option<OsString> {
    std::env::var_os(COMMAND_VARIABLE).filter(|name| !name.is_empty())
}

fn field<'a>(file: &'a str, name: &str) -> Option<&'a str> {
    let value = |line: &'a str| line.strip_prefix(name)?.strip_prefix(' ');
    file.lines().find_map(value).map(str::trim)
}

/// Reads a key file of any kind, in UTF-8 or UTF-16.
///
/// # Errors
///
/// Fails like [`text_file::read_from`].
pub fn read_text(file: impl Read) -> io::Result<Zeroizing<String>> {
    text_file::read_from(file, FILE_BYTES_MAX).map(Zeroizing::new)
}

/// Returns the public key in a key file if that file is protected.
pub fn public_key(file: &str) -> Option<PublicKey> {
    field(file, "protected")?;
    field(file, "public")?.parse().ok()
}

/// Decrypts a key file, or returns `None` if it is not protected.
///
/// # Errors
///
/// Fails if the file is damaged, or the program does not return the file's key.
pub fn decrypt(file: &str) -> io::Result<Option<SecretKey>> {
    let Some(digits) = field(file, "protected") else {
        return Ok(None);
    };
    let damaged = || io::Error::other("the protected key file is damaged");
    let encrypted = hex::decode(digits).map_err(|_| damaged())?;
    let public = public_key(file).ok_or_else(damaged)?;

    // The lock is held while the program runs, so that two threads do not decrypt the same secret.
    let mut attempts = ATTEMPTS.lock().unwrap_or_else(PoisonError::into_inner);
    attempts.retain(|_, attempt| attempt.seed.is_ok() || attempt.at.elapsed() < RETRY_PAUSE);
    let attempt = attempts.entry([public.as_bytes(), &encrypted[..]].concat());
    let attempt = attempt.or_insert_with(|| Attempt {
        seed: decrypt_seed(&encrypted, &public),
        at: Instant::now(),
    });

    let seed = attempt.seed.clone().map_err(io::Error::other)?;
    Ok(Some(SecretKey::from_seed(*seed)))
}

fn decrypt_seed(encrypted: &[u8], public: &PublicKey) -> Result<Zeroizing<[u8; 32]>, CommandError> {
    let mut seed = Zeroizing::new([0; 32]);
    let decoded = hex::decode_to_slice(run("decrypt", encrypted)?.trim_ascii(), &mut *seed);
    if decoded.is_err() || SecretKey::from_seed(*seed).public() != *public {
        let reason = format!("{COMMAND_VARIABLE} did not decrypt the key to its original value");
        return Err(CommandError(reason));
    }
    Ok(seed)
}

/// Returns the text of a new key file that starts with the lines `head`. It is protected if the
/// program is set, so that the successor of a protected key never reaches the disk in plain text.
///
/// # Errors
///
/// Fails like [`protected_file`].
pub fn new_file(head: &str, key: &SecretKey) -> io::Result<Zeroizing<String>> {
    match command() {
        Some(_) => protected_file(head, key),
        None => Ok(plain_file(head, key)),
    }
}

/// Returns the text of an unprotected key file that starts with the lines `head`.
pub fn plain_file(head: &str, key: &SecretKey) -> Zeroizing<String> {
    let digits = Zeroizing::new(hex::encode(key.seed()));
    // `concat` allocates once, so it leaves no other copy of the secret in memory.
    Zeroizing::new([head, "\nsecret ", &digits, "\n"].concat())
}

/// Returns the text of a protected key file that starts with the lines `head`.
///
/// # Errors
///
/// Fails unless the program encrypts the key and decrypts it again.
pub fn protected_file(head: &str, key: &SecretKey) -> io::Result<Zeroizing<String>> {
    let digits = Zeroizing::new(hex::encode(key.seed()));
    let encrypted = run("encrypt", digits.as_bytes()).map_err(io::Error::other)?;
    if encrypted
        .windows(digits.len())
        .any(|window| window == digits.as_bytes())
    {
        let reason = format!("{COMMAND_VARIABLE} returned the key without encrypting it");
        return Err(io::Error::other(CommandError(reason)));
    }

    let public = hex::encode(key.public().as_bytes());
    let encrypted = hex::encode(encrypted);
    let file = format!("{head}\npublic {public}\nprotected {encrypted}\n");

    // A file that cannot be decrypted would lose the key, so this is tried before it is stored.
    decrypt(&file)?;
    Ok(Zeroizing::new(file))
}

fn run(action: &str, input: &[u8]) -> Result<Zeroizing<Vec<u8>>, CommandError> {
    let failed = |why: String| CommandError(format!("cannot {action} the key, because {why}"));
    let program = command().ok_or_else(|| failed(format!("{COMMAND_VARIABLE} is not set")))?;

    // Threads take turns, so that they do not each try a wrong PIN.
    static TURN: Mutex<()> = Mutex::new(());
    let _turn = TURN.lock().unwrap_or_else(PoisonError::into_inner);
    if !credentials_were_rejected() {
        match filter(Command::new(&program).arg(action), input, COMMAND_TIMEOUT) {
            Ok(output) => return Ok(output),
            Err(RunError::Rejected) => IS_REJECTED.store(true, Ordering::Relaxed),
            Err(RunError::Other(error)) => {
                return Err(failed(format!(
                    "{COMMAND_VARIABLE}={program:?} failed: {error}"
                )));
            }
        }
    }

    Err(failed(format!(
        "the PIN or the credentials of {COMMAND_VARIABLE}={program:?} were rejected; so that the \
         HSM does not lock itself, they are not tried again until you restart this program"
    )))
}

/// Why the program gave no output.
#[derive(Debug, thiserror::Error)]
enum RunError {
    #[error("its credentials were rejected")]
    Rejected,
    /// Any other failure, which may be temporary.
    #[error(transparent)]
    Other(#[from] io::Error),
}

/// Passes `input` through a program, whose error messages go to our standard error.
fn filter(
    command: &mut Command,
    input: &[u8],
    limit: Duration,
) -> Result<Zeroizing<Vec<u8>>, RunError> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let messages = child.stderr.take().expect("the stream should be a pipe");
    let pin_errors = forward_messages(messages)?;
    let pipes = child.stdin.take().zip(child.stdout.take());
    let (mut stdin, stdout) = pipes.expect("both streams should be pipes");

    // The input fits into the pipe. If the program has already exited, its status says why.
    stdin.write_all(input).ok();
    drop(stdin);

    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let mut output = Zeroizing::new(Vec::with_capacity(OUTPUT_BYTES_MAX + 1));
        let read = stdout
            .take(OUTPUT_BYTES_MAX as u64 + 1)
            .read_to_end(&mut output);
        sender.send(read.map(|_| output)).ok();
    })?;

    let start = Instant::now();
    let mut output = match receiver.recv_timeout(limit) {
        Ok(Ok(output)) if output.len() > OUTPUT_BYTES_MAX => Err(io::Error::other(format!(
            "it printed more than {OUTPUT_BYTES_MAX} bytes"
        ))),
        Ok(output) => output,
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };

    // A program can close its output and still hang.
    while output.is_ok() && child.try_wait()?.is_none() {
        if start.elapsed() > limit {
            output = Err(io::ErrorKind::TimedOut.into());
        }
        #[expect(clippy::disallowed_methods, reason = "`Child::wait` has no timeout")]
        std::thread::sleep(EXIT_POLL);
    }

    child.kill().ok();
    let status = child.wait()?;
    if status.success() {
        return Ok(output?);
    }

    let has_pin_error = pin_errors.recv_timeout(MESSAGES_TIMEOUT).is_ok();
    if has_pin_error || status.code() == Some(REJECTED_STATUS) {
        return Err(RunError::Rejected);
    }
    output?;
    Err(io::Error::other(status.to_string()).into())
}

/// Copies a program's messages to our standard error as they arrive, because one may be a prompt.
/// The returned channel receives a value if they name an error about the PIN.
fn forward_messages(mut messages: impl Read + Send + 'static) -> io::Result<mpsc::Receiver<()>> {
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::Builder::new().spawn(move || {
        let mut chunk = [0; 1024];
        let mut recent = Vec::new();
        while let Ok(length @ 1..) = messages.read(&mut chunk) {
            io::stderr().write_all(&chunk[..length]).ok();

            // The name can be split between two chunks.
            recent.drain(..recent.len().saturating_sub(PIN_ERROR.len()));
            recent.extend_from_slice(&chunk[..length]);
            if memchr::memmem::find(&recent, PIN_ERROR).is_some() {
                sender.try_send(()).ok();
            }
        }
    })?;
    Ok(receiver)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_hangs_is_ended_even_if_it_has_closed_its_output() {
        for script in ["exec sleep 600", "exec sleep 600 >&-"] {
            let limit = Duration::from_millis(200);
            let output = filter(Command::new("sh").args(["-c", script]), b"", limit);
            assert_eq!(output.unwrap_err().to_string(), "timed out");
        }
    }

    #[test]
    fn rejected_credentials_are_told_from_a_temporary_failure() {
        let rejected = RunError::Rejected.to_string();
        for (script, expected) in [
            ("exit 77", &*rejected),
            ("echo rv = CKR_PIN_INCORRECT >&2; exit 1", &rejected),
            ("echo connection refused >&2; exit 1", "exit status: 1"),
        ] {
            let output = filter(
                Command::new("sh").args(["-c", script]),
                b"",
                COMMAND_TIMEOUT,
            );
            assert_eq!(output.unwrap_err().to_string(), expected);
        }
    }
}
