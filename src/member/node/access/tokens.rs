//! The token file of a member, which lists its credentials but none of their secrets.
//!
//! A command changes the file by replacing it, and two advisory locks coordinate that:
//!
//! - Commands hold `tokens.lock` exclusively, so that they do not lose each other's changes.
//! - A running member holds a shared lock on the version of the file that it has loaded, or on its
//!   directory while there is no file. A command waits until the version that it wrote is locked,
//!   unless no member is running. When `token revoke` succeeds, the token is therefore rejected.

use std::collections::HashSet;
use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::num::NonZeroU32;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use consortium_api::Scopes;
use consortium_api::access::{Credential, Identity, show_time, token_digest};
use consortium_blocks::time;
use consortium_crypto::{Digest, SecretKey};
use consortium_datadir::access::files::{create_new, give_to_member, replace_private, unwritable};
use consortium_datadir::access::{
    AccessError, OPERATOR_FILE, SECRET_PREFIX, access_error, random_secret, unreadable_file,
};
use consortium_datadir::config::Config;
use consortium_datadir::keys::{self, CLIENTS_DIR};
use consortium_storage::Store;
use consortium_util::text_file;
use rustix::fs::OFlags;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// The name of the token file in a member's directory.
pub const TOKENS_FILE: &str = "tokens.toml";
/// The name of the operator's token in the log.
const OPERATOR: &str = "operator";
const LOCK_FILE: &str = "tokens.lock";
/// The minimum length of the operator's secret, which an operator may also write by hand.
const SECRET_BYTES_MIN: usize = 32;
const NAME_BYTES_MAX: usize = 64;
/// The maximum number of entries. Revoked and expired ones are removed to make room.
const TOKENS_MAX: usize = 4096;
/// How long a command waits for a running member to load the new file, and how often it checks.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(10);
const APPLY_PAUSE: Duration = Duration::from_millis(10);

const HEADING: &str = "# The credentials that this member's API accepts. Change them with \
                       `consortium token`.\n\n";

/// One entry of the token file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Token {
    /// The name that appears in the log.
    pub name: String,
    /// The permissions of its holder.
    pub may: Scopes,
    /// The time at which the expiry was set, which determines when the member starts to warn.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    issued: Option<String>,
    /// The time from which the token is rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<String>,
    /// The limit on requests or transactions per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rate: Option<NonZeroU32>,
    /// Whether the token was revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revoked: bool,
    // These two are written last, so that a truncated entry is invalid and cannot lose its limits.
    /// The SHA-256 digest of the secret, unless the entry is for a client certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sha256: Option<Digest>,
    /// The name in the client certificates that the entry applies to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_certificate: Option<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TokenFile {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    token: Vec<Token>,
}

/// Whether a token is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    /// It is accepted.
    Valid,
    /// Its time has run out.
    Expired,
    /// The operator revoked it.
    Revoked,
}

impl Token {
    /// Creates an entry that does not expire. It still needs a digest or a certificate's name.
    pub fn new(name: String, may: Scopes) -> Self {
        Self {
            name,
            may,
            sha256: None,
            client_certificate: None,
            issued: None,
            expires: None,
            rate: None,
            revoked: false,
        }
    }

    /// Makes the token expire at the first whole second that is not before `at`.
    pub fn expire_at(&mut self, at: SystemTime) {
        self.issued = Some(show_time(SystemTime::now()));
        self.expires = Some(show_time(at + Duration::from_nanos(999_999_999)));
    }

    /// Returns whether the token is accepted now.
    pub fn state(&self) -> State {
        if self.revoked {
            State::Revoked
        } else if self.expiry().is_some_and(|at| at <= SystemTime::now()) {
            State::Expired
        } else {
            State::Valid
        }
    }

    fn expiry(&self) -> Option<SystemTime> {
        read_time(self.expires.as_ref()?)
    }

    fn identity(&self) -> Option<Identity> {
        match (self.sha256, &self.client_certificate) {
            (Some(digest), None) => Some(Identity::Token(digest)),
            (None, Some(name)) if !name.is_empty() => {
                Some(Identity::Certificate(name.to_ascii_lowercase()))
            }
            _ => None,
        }
    }

    /// Reads the client key of a valid token with the scope `sign-as`. The error is a warning.
    pub(super) fn signer(&self, dir: &Path) -> Result<Option<SecretKey>, String> {
        let Some(name) = self.may.sign_as() else {
            return Ok(None);
        };
        if self.state() != State::Valid {
            return Ok(None);
        }

        let warning = |error| format!("the token '{}' cannot sign operations: {error}", self.name);
        keys::read_client(&signer_path(dir, name))
            .map(Some)
            .map_err(warning)
    }

    /// Converts a checked entry to the form that the server uses.
    pub(super) fn credential(&self, signer: Option<SecretKey>) -> Credential {
        let identity = self.identity().expect("a checked entry has an identity");

        let mut credential = Credential::new(self.name.clone(), identity, self.may.clone());
        credential.issued = self.issued.as_deref().and_then(read_time);
        credential.expires = self.expiry();
        credential.rate = self.rate;
        credential.is_revoked = self.revoked;
        credential.signer = signer;

        credential
    }
}

fn read_time(text: &str) -> Option<SystemTime> {
    Some(SystemTime::UNIX_EPOCH + Duration::from_micros(time::read(text)?))
}

/// Returns whether a token may be called `name`. Names go into the log, so they are plain words.
pub fn is_token_name(name: &str) -> bool {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= NAME_BYTES_MAX
        && name.chars().all(is_allowed)
        && name != OPERATOR
}

fn check(tokens: &[Token]) -> Result<(), String> {
    if tokens.len() > TOKENS_MAX {
        return Err(format!("a member can have at most {TOKENS_MAX} tokens"));
    }

    let mut names = HashSet::new();
    let mut identities = HashSet::new();
    for (number, token) in (1..).zip(tokens) {
        let name = &token.name;
        if !is_token_name(name) {
            return Err(format!("token number {number} has an invalid name"));
        }

        let fault = match token.identity() {
            None => "must have either sha256 or client_certificate",
            Some(_) if !names.insert(name) => "is listed twice",
            Some(identity) if !identities.insert(identity.clone()) => {
                "has the same secret or client certificate as another token"
            }
            Some(_) if token.expires.is_some() && token.expiry().is_none() => {
                "has an invalid time in expires"
            }
            Some(_) => continue,
        };
        return Err(format!("the token '{name}' {fault}"));
    }

    Ok(())
}

/// One version of the token file.
pub(super) struct Version {
    /// The entries, or `None` if there is no file.
    pub(super) tokens: Option<Vec<Token>>,
    /// The open file, or the member's directory if there is no file.
    pub(super) handle: File,
}

/// Reads and checks the token file in `dir`.
pub(super) fn read(dir: &Path) -> Result<Version, AccessError> {
    let path = dir.join(TOKENS_FILE);
    let unreadable = |error| unreadable_file(&path, error);
    let handle = match File::open(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let tokens = None;
            let handle = File::open(dir).map_err(unreadable)?;
            return Ok(Version { tokens, handle });
        }
        opened => opened.map_err(unreadable)?,
    };

    let text = text_file::read_from(&handle, text_file::BYTES_MAX).map_err(unreadable)?;

    let help = "correct the file, or restore it from a backup";
    let invalid = |reason: String| access_error(&path, reason, help);
    if text.trim().is_empty() {
        // A full disk or an editor that is still writing must not revoke every token.
        let help = "restore the file from a backup, or delete it and run `consortium token add`";
        return Err(access_error(&path, "the file is empty", help));
    }

    let file: TokenFile = toml::from_str(&text).map_err(|error| {
        // Do not quote the line, because somebody may have pasted a secret into it.
        let before = text.get(..error.span().map_or(0, |span| span.start));
        let line = before.unwrap_or_default().matches('\n').count() + 1;
        invalid(format!("line {line}: {}", without_secret(error.message())))
    })?;
    check(&file.token).map_err(invalid)?;

    let tokens = Some(file.token);
    Ok(Version { tokens, handle })
}

/// Cuts a parser's message off where it starts to quote a secret.
fn without_secret(message: &str) -> &str {
    let secret = message.find(SECRET_PREFIX);
    secret.map_or(message, |at| &message[..at + SECRET_PREFIX.len()])
}

/// Returns the entries of the token file in `dir`, or none if there is no such file.
///
/// # Errors
///
/// Fails if the file cannot be read or is invalid.
pub fn list(dir: &Path) -> Result<Vec<Token>, AccessError> {
    Ok(read(dir)?.tokens.unwrap_or_default())
}

/// Returns a note for the operator if the member in `dir` seems to have lost its token file.
pub fn missing_file_note(dir: &Path) -> Option<&'static str> {
    let note = "tokens.toml is missing. If it was deleted, a running member still accepts the \
                tokens that it contained. To end that, restart the member or add a new token";
    (!dir.join(TOKENS_FILE).exists() && dir.join(OPERATOR_FILE).exists()).then_some(note)
}

/// Whether a change of the token file is in force.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum Applied {
    /// The member has loaded the change, or is not running.
    Yes,
    /// The file was changed, but the running member has not loaded it in time.
    NotYet,
}

/// Adds `token`, and stores `signer` as the key of its `sign-as` scope. A revoked or expired entry
/// with the same name or client certificate is replaced.
///
/// # Errors
///
/// Fails if a valid token has that name or client certificate, if one signs as the same client with
/// another key, or if a file cannot be used.
pub fn add(dir: &Path, token: Token, signer: Option<&SecretKey>) -> Result<Applied, AccessError> {
    change(dir, |tokens| {
        let is_same =
            |other: &Token| other.name == token.name || other.identity() == token.identity();
        let is_full = tokens.len() >= TOKENS_MAX;
        tokens.retain(|other| other.state() == State::Valid || !(is_full || is_same(other)));

        if let Some(Token { name, .. }) = tokens.iter().find(|other| is_same(other)) {
            let reason = if *name == token.name {
                format!("there is already a token called '{name}'")
            } else {
                format!("the token '{name}' already applies to that client certificate")
            };
            let help =
                format!("choose another name, or first run `consortium token revoke {name}`");
            return Err(access_error(&dir.join(TOKENS_FILE), reason, help));
        }

        if let Some((name, key)) = token.may.sign_as().zip(signer) {
            check_signer(dir, name, key, tokens)?;
            store_signer(dir, name, key)?;
        }

        tokens.push(token);
        Ok(())
    })
}

/// Revokes the token called `name`.
///
/// # Errors
///
/// Fails if there is no such token, or the file cannot be used.
pub fn revoke(dir: &Path, name: &str) -> Result<Applied, AccessError> {
    change(dir, |tokens| {
        let Some(token) = tokens.iter_mut().find(|token| token.name == name) else {
            let help = if name == OPERATOR {
                "to replace the operator's secret, delete operator.token, and the member will \
                 write a new one"
            } else {
                missing_file_note(dir).unwrap_or("`consortium token list` shows the names")
            };
            let reason = format!("there is no token called '{}'", without_secret(name));
            return Err(access_error(&dir.join(TOKENS_FILE), reason, help));
        };

        token.revoked = true;
        Ok(())
    })
}

fn change(
    dir: &Path,
    edit: impl FnOnce(&mut Vec<Token>) -> Result<(), AccessError>,
) -> Result<Applied, AccessError> {
    let path = dir.join(TOKENS_FILE);
    let lock_path = dir.join(LOCK_FILE);
    let lock = match create_new(&lock_path, 0o600) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            OpenOptions::new().write(true).open(&lock_path)
        }
        created => created,
    };
    let lock = lock.map_err(unwritable(&lock_path))?;
    lock.lock().map_err(unwritable(&lock_path))?;

    let old = read(dir)?;
    let mut token = old.tokens.unwrap_or_default();
    edit(&mut token)?;

    let help = "revoke tokens that are no longer needed";
    check(&token).map_err(|reason| access_error(&path, reason, help))?;

    let text = toml::to_string(&TokenFile { token }).expect("tokens must be serializable as TOML");
    replace_private(&path, &format!("{HEADING}{text}"))?;

    let new = File::open(&path).map_err(|error| unreadable_file(&path, error))?;
    Ok(wait_for_member(dir, &old.handle, &new, APPLY_WAIT_MAX))
}

/// Waits until the member has locked the `new` version of the token file or is not running.
#[expect(
    clippy::disallowed_methods,
    reason = "another process takes the lock, and no event announces that"
)]
fn wait_for_member(dir: &Path, old: &File, new: &File, limit: Duration) -> Applied {
    let is_locked = |file: &File| {
        let locked = file
            .try_lock()
            .and_then(|()| file.unlock().map_err(TryLockError::Error));
        matches!(locked, Err(TryLockError::WouldBlock))
    };

    // A mistake in the settings must not prevent a revocation.
    let data = dir.join(Config::load(dir).unwrap_or_default().data);
    let deadline = Instant::now() + limit;

    // A starting member has locked only its tokens, and one that ignores tokens only its data.
    while !is_locked(new) && (is_locked(old) || Store::is_owned(&data)) {
        if Instant::now() >= deadline {
            return Applied::NotYet;
        }
        std::thread::sleep(APPLY_PAUSE);
    }

    Applied::Yes
}

/// Returns a new secret and its digest.
///
/// # Errors
///
/// Fails if the operating system's random number generator does.
pub fn new_secret() -> io::Result<(Zeroizing<String>, Digest)> {
    let secret = random_secret()?;
    let digest = token_digest(secret.as_bytes());
    Ok((secret, digest))
}

/// Returns the operator's credential, and first writes a new secret if there is none.
pub(super) fn operator(dir: &Path) -> Result<Credential, AccessError> {
    let path = dir.join(OPERATOR_FILE);
    if !path.exists() {
        let (secret, _) = new_secret().map_err(unwritable(&path))?;
        replace_private(&path, &Zeroizing::new([&secret, "\n"].concat()))?;
    }

    let help = "delete the file, and the member will write a new one";
    let text = keys::read_secret(&path);
    let text = text.map_err(|why| access_error(&path, format!("it is ignored: {why}"), help))?;
    let secret = text.trim().as_bytes();

    if secret.len() < SECRET_BYTES_MIN {
        let reason = "it is ignored, because the secret is too short";
        return Err(access_error(&path, reason, help));
    }

    Ok(Credential::operator(OPERATOR.into(), token_digest(secret)))
}

/// Returns the file of the key with which the member in `dir` signs as its client `name`.
pub fn signer_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(CLIENTS_DIR).join(format!("{name}.key"))
}

/// Fails if storing `key` would replace a different key that a valid token signs with.
fn check_signer(
    dir: &Path,
    name: &str,
    key: &SecretKey,
    tokens: &[Token],
) -> Result<(), AccessError> {
    let path = signer_path(dir, name);
    let differs = keys::read_client(&path).is_ok_and(|stored| stored.public() != key.public());
    let uses_key =
        |token: &&Token| token.state() == State::Valid && token.may.sign_as() == Some(name);
    let Some(user) = tokens.iter().find(uses_key) else {
        return Ok(());
    };
    if !differs {
        return Ok(());
    }

    let reason = format!(
        "the token '{}' signs with this key, but your own key called '{name}' is a different one",
        user.name
    );
    let help = "to use the member's key, set CONSORTIUM_HOME to an empty directory. To replace it, \
                first revoke the tokens that use it";
    Err(access_error(&path, reason, help))
}

fn store_signer(dir: &Path, name: &str, key: &SecretKey) -> Result<(), AccessError> {
    let clients = dir.join(CLIENTS_DIR);
    // Do not follow a link, because root must not be led to write a file elsewhere.
    let flags = (OFlags::DIRECTORY | OFlags::NOFOLLOW).bits().cast_signed();
    let open = || {
        OpenOptions::new()
            .read(true)
            .custom_flags(flags)
            .open(&clients)
    };

    let created = match fs::DirBuilder::new().mode(0o700).create(&clients) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => open().map(drop),
        created => created.and_then(|()| give_to_member(&open()?, &clients)),
    };
    created.map_err(unwritable(&clients))?;

    let path = signer_path(dir, name);
    replace_private(&path, &keys::client_text(key).map_err(unwritable(&path))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_invalid_file_is_rejected_with_its_cause_and_without_a_pasted_secret() {
        let dir = tempfile::tempdir().expect("a directory");
        let (secret, digest) = new_secret().expect("a secret");
        let entry = |rest: &str| format!("[[token]]\nname = \"a\"\n{rest}\n");
        let valid = format!("may = \"read\"\nsha256 = \"{digest}\"");
        for (text, cause) in [
            (entry("may = \"write\""), "line 3: \"write\" is not a scope"),
            (
                entry("may = \"read\""),
                "either sha256 or client_certificate",
            ),
            (
                entry(&format!("{valid}\nexpires = \"soon\"")),
                "invalid time",
            ),
            (
                entry(&format!("{valid}\nexpire = \"2030-01-01\"")),
                "expire",
            ),
            (entry(&format!("{valid}\nrate = 0")), "line 5"),
            (entry(&valid).repeat(2), "listed twice"),
            (String::new(), "the file is empty"),
            (entry(&format!("sha256 = \"{}\"", *secret)), "line 3"),
            (entry(&format!("may = \"{}\"", *secret)), "line 3"),
        ] {
            fs::write(dir.path().join(TOKENS_FILE), &text).expect("written");
            let error = list(dir.path()).expect_err(&text).to_string();
            assert!(error.contains(cause), "{error}");
            assert!(!error.contains(&secret[..20]), "{error}");
        }
    }

    #[test]
    fn a_truncated_file_never_gives_a_token_more_rights() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut token = Token::new("a".into(), "read".parse().expect("a scope"));
        (token.sha256, token.revoked) = (Some(Digest::ZERO), true);
        assert_eq!(add(dir.path(), token.clone(), None), Ok(Applied::Yes));
        let path = dir.path().join(TOKENS_FILE);
        let whole = fs::read(&path).expect("read");
        for length in 0..whole.len() {
            fs::write(&path, &whole[..length]).expect("written");
            let left = list(dir.path()).unwrap_or_default();
            assert!(left.iter().all(|it| *it == token), "{length} bytes");
        }
    }

    #[test]
    fn a_change_is_applied_only_if_a_running_member_has_locked_the_new_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let open = |name| File::create(dir.path().join(name)).expect("created");
        let applied = || wait_for_member(dir.path(), &open("old"), &open("new"), Duration::ZERO);
        assert_eq!(applied(), Applied::Yes, "no member is running");
        let data = dir.path().join(Config::default().data);
        let _running = Store::open(&data, consortium_storage::StoreId([1; 16])).expect("a store");
        assert_eq!(applied(), Applied::NotYet, "the member ignores tokens");
        let loaded = open("new");
        loaded.lock_shared().expect("locked");
        assert_eq!(applied(), Applied::Yes);
    }

    #[test]
    fn a_key_that_a_valid_token_signs_with_is_not_replaced() {
        let dir = tempfile::tempdir().expect("a directory");
        let add_with = |name: &str, seed| {
            let mut token = Token::new(name.into(), "sign-as:shop".parse().expect("a scope"));
            token.sha256 = Some(new_secret().expect("a secret").1);
            add(dir.path(), token, Some(&SecretKey::from_seed([seed; 32])))
        };
        let link = dir.path().join(CLIENTS_DIR);
        std::os::unix::fs::symlink(".", &link).expect("a link");
        add_with("a", 1).expect_err("a link is not followed");
        fs::remove_file(link).expect("removed");
        assert_eq!(add_with("a", 1), Ok(Applied::Yes));
        let error = add_with("b", 2).expect_err("another key");
        assert!(error.reason.contains("'a' signs with this key"), "{error}");
        assert_eq!(revoke(dir.path(), "a"), Ok(Applied::Yes));
        assert_eq!(add_with("b", 2), Ok(Applied::Yes));
    }

    #[test]
    fn concurrent_commands_keep_each_others_tokens() {
        let dir = tempfile::tempdir().expect("a directory");
        let add_one = |number: usize| {
            let mut token = Token::new(format!("t{number}"), "read".parse().expect("a scope"));
            token.sha256 = Some(new_secret().expect("a secret").1);
            assert_eq!(add(dir.path(), token, None), Ok(Applied::Yes));
        };
        std::thread::scope(|scope| {
            for number in 0..8 {
                scope.spawn(move || add_one(number));
            }
        });
        assert_eq!(list(dir.path()).expect("tokens").len(), 8);
    }
}
