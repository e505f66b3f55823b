//! Passes the certificate and the tokens to the server, at the start and whenever they change.
//!
//! A thread compares the files' metadata a few times per second. That works on every file system,
//! and also if a file is replaced through a symbolic link, as certificate managers do.
//!
//! Invariants:
//! - If a file cannot be loaded, what was loaded before stays in force. Tested by
//!   `a_running_member_reloads_its_files_and_keeps_the_old_ones_if_that_fails`.
//! - Credentials are required as soon as there is a token file, even if it cannot be loaded.
//!   Enforced by `load_tokens`.
//! - A problem is logged when it appears, and not again while it lasts. Tested by
//!   `a_running_member_reloads_its_files_and_keeps_the_old_ones_if_that_fails`.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, SystemTime};

use consortium_api::access::{CertificateInfo, Gate, show_time};
use consortium_api::statements::host_of;
use consortium_crypto::Digest;
use consortium_datadir::access::files::replace_with_mode;
use consortium_datadir::access::{AccessError, OPERATOR_FILE, SERVED_FILE};
use consortium_datadir::config::{Config, ConfigError};
use consortium_datadir::error::NodeError;
use consortium_keyfiles::renewed::{Stamp, stamp};
use tracing::{info, warn};

use super::self_signed::needed_hosts;
use super::tokens::{self, TOKENS_FILE, Token};
use super::{Exposure, TlsFiles, Vouched, first_host, requires_credentials};
use crate::threads::no_thread;

/// How often the files are checked and the writes are logged.
const INTERVAL: Duration = Duration::from_millis(200);

/// Checks the settings and files of the member in `dir`, and returns the gate for its server. The
/// gate is kept up to date until it is dropped.
///
/// # Errors
///
/// Fails for the same reasons as [`Exposure::at_start`].
#[expect(
    clippy::disallowed_methods,
    reason = "the thread polls files, and shutdown does not wait for it"
)]
pub fn start(dir: &Path, settings: &Config) -> Result<Arc<Gate>, NodeError> {
    Exposure::at_start(dir, settings).map_err(ConfigError::from)?;

    let gate = Arc::<Gate>::default();
    let mut watcher = Watcher {
        dir: dir.into(),
        tls_files: TlsFiles::of(dir, settings),
        tls_stamps: Vec::new(),
        certificate: None,
        fingerprint: None,
        token_stamps: Vec::new(),
        is_required: settings.api_ledger_keys,
        vouched: Vouched::of(dir, settings).map_err(ConfigError::from)?,
        first_host: settings
            .api_ledger_keys
            .then(|| first_host(dir, settings))
            .flatten(),
        tokens: None,
        loaded: None,
        token_warnings: Vec::new(),
        warnings: Vec::new(),
    };

    watcher.load_tls(&gate).map_err(ConfigError::from)?;
    watcher.update_vouched(&gate).map_err(ConfigError::from)?;
    watcher.load_tokens(&gate).map_err(ConfigError::from)?;

    let weak = Arc::downgrade(&gate);
    let watch = move || {
        while let Some(gate) = weak.upgrade() {
            watcher.check(&gate);
            gate.flush_log();
            drop(gate);
            thread::sleep(INTERVAL);
        }
    };

    let builder = thread::Builder::new().name("access".into());
    builder.spawn(watch).map_err(no_thread)?;
    Ok(gate)
}

struct Watcher {
    dir: PathBuf,
    tls_files: Option<TlsFiles>,
    /// `None` unless the member admits the ledger's keys.
    vouched: Option<Vouched>,
    /// The host for an automatic certificate until the gate knows the member's URL.
    first_host: Option<String>,
    /// The TLS files as they were last loaded.
    tls_stamps: Vec<Stamp>,
    /// The certificate in use.
    certificate: Option<CertificateInfo>,
    fingerprint: Option<Digest>,
    /// The token files as they were last loaded.
    token_stamps: Vec<Stamp>,
    /// Whether credentials are required. Deleting files does not reset it.
    is_required: bool,
    /// The entries in force, or `None` if there has never been a token file.
    tokens: Option<Vec<Token>>,
    /// The lock that tells commands which version of the token file is in force.
    loaded: Option<File>,
    /// The problems that did not prevent the tokens from being loaded.
    token_warnings: Vec<String>,
    /// All problems that have been logged and still exist.
    warnings: Vec<(&'static str, String)>,
}

impl Watcher {
    fn check(&mut self, gate: &Gate) {
        let failed = |kept: &str, result: Result<(), AccessError>| {
            let warning = |error: AccessError| format!("{error}. {kept} in force; {}", error.help);
            result.err().map(|error| ("access", warning(error)))
        };

        let mut warnings = Vec::new();
        warnings.extend(failed(
            "The previous certificate stays",
            self.load_tls(gate),
        ));
        warnings.extend(failed(
            "The previous certificate stays",
            self.update_vouched(gate),
        ));

        let kept = match self.tokens {
            Some(_) => "The previous tokens stay",
            None => "Only the operator's token is",
        };
        warnings.extend(failed(kept, self.load_tokens(gate)));

        // The lock tells commands that this version is in force. Take it in every round, because an
        // attempt fails while a command is testing it. A file system may also lack locks.
        if let Some(loaded) = &self.loaded {
            loaded.try_lock_shared().ok();
        }

        let now = SystemTime::now();
        for warning in gate.expiry_warnings(now) {
            warnings.push(("token", warning));
        }
        for warning in &self.token_warnings {
            warnings.push(("access", warning.clone()));
        }
        if let Some((files, info)) = self.tls_files.as_ref().zip(self.certificate.as_ref()) {
            let is_due = info.renewal_time() <= now;
            let kind = if is_due { "certificate" } else { "access" };
            warnings.extend(files.warning(info).map(|warning| (kind, warning)));
        }

        if warnings != self.warnings {
            let new = warnings.iter().filter(|one| !self.warnings.contains(one));
            for (_, warning) in new {
                warn!("{warning}");
            }
            gate.set_warnings(warnings.clone());
            self.warnings = warnings;
        }
    }

    fn update_vouched(&mut self, gate: &Gate) -> Result<(), AccessError> {
        self.vouched
            .as_mut()
            .map_or(Ok(()), |vouched| vouched.update(gate))
    }

    /// Loads the TLS files, unless they are as they were when they were last loaded.
    fn load_tls(&mut self, gate: &Gate) -> Result<(), AccessError> {
        let Some(files) = &self.tls_files else {
            return Ok(());
        };

        let stamps = || Vec::from_iter(files.paths().map(|path| stamp(path)));
        if files.is_automatic {
            let url = gate.key_url();
            let host = url
                .as_deref()
                .and_then(host_of)
                .or(self.first_host.as_deref());
            let lacks_host = needed_hosts(self.certificate.as_ref(), host).is_some();
            if lacks_host || stamps() != self.tls_stamps {
                files.renew(host)?;
            }
        }

        let stamps = stamps();
        if stamps == self.tls_stamps {
            return Ok(());
        }

        let tls = files.load()?;
        let new = tls.info().clone();
        // An expired certificate is better than none, but it does not replace another one. One
        // that only some clients reject may renew a certificate with the same flaw.
        if let Some(old) = self.certificate.as_ref().filter(|old| **old != new) {
            new.check_time().map_err(|error| files.explain(&error))?;
            if old.check().is_ok() {
                files.check_usable(&new)?;
            }
        }

        self.record_served(tls.fingerprint());
        gate.set_tls(tls);
        info!(expires = %show_time(new.expires), "loaded the API's certificate");

        self.tls_stamps = stamps;
        self.certificate = Some(new);
        Ok(())
    }

    /// Writes the [`SERVED_FILE`]. A handshake with the previous certificate may be in progress.
    fn record_served(&mut self, new: Digest) {
        let both = self.fingerprint.replace(new).into_iter().chain([new]);
        let lines: String = both
            .map(|fingerprint| fingerprint.to_string() + "\n")
            .collect();
        if let Err(error) = replace_with_mode(&self.dir.join(SERVED_FILE), &lines, 0o644) {
            warn!("{error}");
        }
    }

    /// Loads the tokens, unless their files are as they were when they were last loaded.
    fn load_tokens(&mut self, gate: &Gate) -> Result<(), AccessError> {
        let stamps = [TOKENS_FILE, OPERATOR_FILE].map(|name| stamp(&self.dir.join(name)));
        // The cause of a warning may be in another file, so keep trying while there is one.
        if stamps[..] == self.token_stamps && self.token_warnings.is_empty() {
            return Ok(());
        }

        self.is_required |= requires_credentials(&self.dir, self.tls_files.as_ref());
        let version = tokens::read(&self.dir).inspect_err(|_| {
            if self.is_required {
                self.require(gate, false);
            }
        })?;

        let is_missing = version.tokens.is_none();
        if let Some(tokens) = version
            .tokens
            .filter(|tokens| self.tokens.as_ref() != Some(tokens))
        {
            info!(count = tokens.len(), "loaded the API's tokens");
            self.tokens = Some(tokens);
        }

        self.is_required |= !is_missing;
        if self.is_required {
            self.require(gate, is_missing);
        }

        // Move the lock to the new version only now that it is in force.
        version.handle.try_lock_shared().ok();
        self.loaded = Some(version.handle);
        self.token_stamps = stamps.into();
        Ok(())
    }

    /// Passes the credentials to the gate. A problem with one of them does not hold back the
    /// others, because that could delay a revocation.
    fn require(&mut self, gate: &Gate, is_file_missing: bool) {
        let mut credentials = Vec::new();
        let mut warnings = Vec::new();
        for token in self.tokens.iter().flatten() {
            let signer = match token.signer(&self.dir) {
                Ok(signer) => signer,
                Err(warning) => {
                    warnings.push(warning);
                    None
                }
            };
            credentials.push(token.credential(signer));
        }

        match tokens::operator(&self.dir) {
            Ok(operator) => credentials.push(operator),
            Err(error) => warnings.push(format!("{error}; {}", error.help)),
        }

        // A member that admits the ledger's keys may never have had a token.
        if is_file_missing && (self.tokens.is_some() || self.vouched.is_none()) {
            let accepted = match self.tokens {
                Some(_) => "The previous tokens stay in force until a restart",
                None => "Only the operator's token is accepted",
            };
            let path = self.dir.join(TOKENS_FILE);
            warnings.push(format!(
                "{} is missing. {accepted}. Restore the file, or run `consortium token add`",
                path.display()
            ));
        }

        gate.require(credentials);
        self.token_warnings = warnings;
    }
}
