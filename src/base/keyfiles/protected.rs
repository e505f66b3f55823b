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

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::process::{Command, Stdio};
use std::sync::{Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use consortium_crypto::{PublicKey, SecretKey};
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
/// Fails with [`io::ErrorKind::InvalidData`] if the file is not text.
pub fn read_text(file: impl Read) -> io::Result<Zeroizing<String>> {
    // Reserve the full size, because a reallocation would leave a copy of the secret in memory.
    let mut bytes = Zeroizing::new(Vec::with_capacity(FILE_BYTES_MAX as usize));
    file.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    Ok(Zeroizing::new(consortium_blocks::saved_text(&bytes)?))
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
    let output = filter(Command::new(&program).arg(action), input, COMMAND_TIMEOUT);
    output.map_err(|error| failed(format!("{COMMAND_VARIABLE}={program:?} failed: {error}")))
}

/// Passes `input` through a program, whose error messages go to our standard error.
fn filter(command: &mut Command, input: &[u8], limit: Duration) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut child = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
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
    if output.is_ok() && !status.success() {
        return Err(io::Error::other(status.to_string()));
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_hangs_is_ended_even_if_it_has_closed_its_output() {
        for script in ["exec sleep 600", "exec sleep 600 >&-"] {
            let limit = Duration::from_millis(200);
            let output = filter(Command::new("sh").args(["-c", script]), b"", limit);
            assert_eq!(output.unwrap_err().kind(), io::ErrorKind::TimedOut);
        }
    }
}
