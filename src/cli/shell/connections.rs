//! Creates the HTTP client for each member that a command contacts, with the right credentials.
//!
//! A token belongs to one member, which must not be able to use another member's. It comes from the
//! first of these sources that has one: the member's entry in `--credentials`, `--token-file`,
//! `CONSORTIUM_TOKEN`, and `operator.token` if the address is that of a member in `--dir`. The
//! variable applies only to listed addresses, because it outlives the command that it was set for.

use std::cell::OnceCell;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use consortium_admin::LocalAccess;
use consortium_engine_client::{Api, ClientError, Credentials, CredentialsFile, Roots};

use crate::shell::failure::{ErrorName, Failure};
use crate::shell::options::Common;
use crate::shell::packaged::reading;

/// The variable that holds a token. It has no option, because other users can see arguments.
const TOKEN_VARIABLE: &str = "CONSORTIUM_TOKEN";

/// The credentials that the global options give.
pub(crate) struct Connections<'a> {
    pub(super) common: &'a Common,
    file: Option<CredentialsFile>,
    /// The token and the client certificate that were given without an address.
    general: Credentials,
    /// The option or variable that gave the token in `general`, if it has one.
    token_source: Option<&'static str>,
    /// The system's roots and `--ca`, which are loaded only if an address needs them.
    roots: OnceCell<Roots>,
}

impl<'a> Connections<'a> {
    pub(crate) fn of(common: &'a Common) -> Result<Self, Failure> {
        let path = common.credentials.as_ref();
        let file = reading(path, || path.map(CredentialsFile::read));
        let next = "correct the file; docs/operate/access.md#tokens describes its format";
        let file = file
            .transpose()
            .map_err(|error| Failure::usage(ErrorName::InvalidCredentials, error, next))?;

        let (mut general, token_source) = token(common)?;
        let next = "give --client-cert a certificate and --client-key its private key, both in PEM";
        match (&common.client_cert, &common.client_key) {
            (Some(certificate), Some(key)) => {
                let read = reading([certificate, key], || {
                    general.with_client_certificate(certificate, key)
                });
                general = read
                    .map_err(|error| Failure::usage(ErrorName::InvalidCredentials, error, next))?;
            }
            (None, None) => {}
            (Some(_), None) | (None, Some(_)) => {
                let what = "--client-cert and --client-key must be given together";
                return Err(Failure::usage(ErrorName::MissingArgument, what, next));
            }
        }

        Ok(Self {
            common,
            file,
            general,
            token_source,
            roots: OnceCell::new(),
        })
    }

    /// Returns the addresses in `--api`, or else those in `--credentials`.
    pub(crate) fn listed(&self) -> Vec<String> {
        let complete = |url: &String| {
            let scheme = if url.contains("://") { "" } else { "http://" };
            format!("{scheme}{url}")
        };

        match &self.file {
            Some(file) if self.common.api.is_empty() => file.urls(),
            Some(_) | None => self.common.api.iter().map(complete).collect(),
        }
    }

    /// Returns whether `urls` all use TLS, and the user has given no credential for them.
    pub(crate) fn may_use_key(&self, urls: &[String]) -> bool {
        let is_bare = |url: &String| url.starts_with("https://") && !url.contains('@');
        let has_entry = |url: &String| {
            self.file
                .as_ref()
                .is_some_and(|file| file.get(url).is_some())
        };

        self.token_source.is_none()
            && self.common.client_cert.is_none()
            && urls.iter().all(|url| is_bare(url) && !has_entry(url))
    }

    /// Fails if a token was given without an address although `count` members are contacted.
    pub(crate) fn check_count(&self, count: usize) -> Result<(), Failure> {
        match self.token_source {
            Some(source) if count > 1 => Err(Failure::usage(
                ErrorName::TokenForOneMember,
                format!("{source} gives the token of one member, but {count} members are selected"),
                "select one member with --api, or give each member its own token with \
                 --credentials FILE",
            )),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the client for `url`. `local` describes the member there, if its directory is known.
    pub(crate) fn api(&self, url: &str, local: Option<&LocalAccess>) -> Result<Api, Failure> {
        let entry = self.file.as_ref().and_then(|file| file.get(url));
        let mut credentials = entry.cloned().unwrap_or_default().or(&self.general);

        if let Some(local) = local {
            let is_chosen = self.common.dir.is_some() || is_own_directory(Path::new("."));
            let own = if credentials.has_token() || !is_chosen {
                local.trust()
            } else {
                local.credentials()
            };
            let next = "run the command as the member's user, or use --api URL with a token of \
                        your own in --token-file FILE";
            credentials =
                credentials.or(&own.map_err(|error| {
                    Failure::refused(ErrorName::InvalidCredentials, error, next)
                })?);
        } else if url.to_ascii_lowercase().starts_with("https://") {
            credentials = credentials.or(&Credentials::default().with_roots(self.roots()?.clone()));
        }

        Api::with_credentials(url, &credentials).map_err(|error| {
            // `Malformed` normally describes a response, but here only the address is wrong.
            let what = if let ClientError::Malformed { place, reason } = &error {
                format!("{place}: {reason}")
            } else {
                error.to_string()
            };
            let next = if local.is_some() {
                "give the member a certificate with `consortium certificate create`"
            } else {
                "use an address such as http://127.0.0.1:7200 or https://ledger.example/path"
            };
            Failure::usage(ErrorName::InvalidAddress, what, next)
        })
    }

    pub(crate) fn roots(&self) -> Result<&Roots, Failure> {
        if let Some(roots) = self.roots.get() {
            return Ok(roots);
        }

        let mut roots = Roots::system();
        if let Some(file) = &self.common.ca {
            let next = "give --ca a PEM file, which starts with -----BEGIN CERTIFICATE-----";
            let read = reading([file], || roots.and_file(file));
            roots = read.map_err(|error| Failure::usage(ErrorName::InvalidCa, error, next))?;
        }
        Ok(self.roots.get_or_init(|| roots))
    }
}

/// Returns whether `dir` belongs to this user, and not everybody may write to it. In any other
/// working directory, another user can leave settings and a link to a member's token.
fn is_own_directory(dir: &Path) -> bool {
    let user = rustix::process::geteuid().as_raw();
    dir.metadata()
        .is_ok_and(|metadata| metadata.uid() == user && metadata.mode() & 0o002 == 0)
}

/// Returns the token that was given without an address, and the name of its source.
fn token(common: &Common) -> Result<(Credentials, Option<&'static str>), Failure> {
    let none = Credentials::default();
    if let Some(file) = &common.token_file {
        let next = "give --token-file a readable file with the secret that `consortium token add` \
                    printed";
        let read = reading([file], || none.with_token_file(file));
        let read =
            read.map_err(|error| Failure::usage(ErrorName::InvalidCredentials, error, next))?;
        return Ok((read, Some("--token-file")));
    }

    if !common.lists_members() {
        return Ok((none, None));
    }
    let Some(secret) = std::env::var_os(TOKEN_VARIABLE).filter(|secret| !secret.is_empty()) else {
        return Ok((none, None));
    };

    let given = none.with_token(&secret.to_string_lossy()).map_err(|_| {
        let next = "set it to the secret that `consortium token add` printed, and nothing else";
        Failure::usage(
            ErrorName::InvalidCredentials,
            format!("{TOKEN_VARIABLE} does not contain a token"),
            next,
        )
    })?;
    Ok((given, Some(TOKEN_VARIABLE)))
}

#[cfg(test)]
mod tests {
    use std::fs::{Permissions, set_permissions};
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_directory_that_everybody_may_write_to_is_not_the_users_own() {
        let dir = tempfile::tempdir().unwrap();
        for (mode, is_own) in [(0o755, true), (0o1777, false)] {
            set_permissions(dir.path(), Permissions::from_mode(mode)).unwrap();
            assert_eq!(is_own_directory(dir.path()), is_own, "{mode:o}");
        }
    }
}
