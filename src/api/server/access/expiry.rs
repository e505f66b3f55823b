//! Announces certificates and tokens that are about to expire.
//!
//! The notice is relative to the lifetime, because a certificate from an automatic authority may
//! last only a few days and is renewed when a third of that time remains. A warning therefore means
//! that the renewal has not happened. An expired token is announced only while it is still being
//! presented, because one that was issued for a limited time is meant to expire.

use std::fmt::Write;
use std::time::{Duration, SystemTime};

use super::grant::Grant;
use super::{Gate, lock, show_time};

/// The notice is this fraction of the lifetime, but at most [`NOTICE_MAX`].
const NOTICE_DIVISOR: u32 = 6;
const NOTICE_MAX: Duration = Duration::from_secs(14 * 86_400);
/// An expired token counts as in use for this long after a request, which covers a daily job.
const IN_USE: Duration = Duration::from_secs(26 * 3_600);
/// The number of credentials that the warnings name, so that the status stays readable.
const WARNINGS_MAX: usize = 16;

/// Returns the time from which a credential is due for renewal. `issued` may be unknown.
pub(super) fn renewal_time(issued: Option<SystemTime>, expires: SystemTime) -> SystemTime {
    let lifetime = issued.and_then(|issued| expires.duration_since(issued).ok());
    let notice = match lifetime {
        Some(lifetime) => (lifetime / NOTICE_DIVISOR).min(NOTICE_MAX),
        None => NOTICE_MAX,
    };
    expires - notice
}

/// The end of a token, or of the client certificate that is used with it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Deadline {
    renewal: SystemTime,
    expires: SystemTime,
    name: String,
    is_certificate: bool,
}

fn deadlines(grant: &Grant, now: SystemTime) -> impl Iterator<Item = Deadline> {
    let credential = &grant.credential;
    let token = credential.expires.map(|expires| Deadline {
        renewal: renewal_time(credential.issued, expires),
        expires,
        name: credential.name.clone(),
        is_certificate: false,
    });

    let certificate = lock(&grant.overdue_certificate).clone();
    let certificate = certificate.map(|info| Deadline {
        renewal: info.renewal_time(),
        expires: info.expires,
        name: credential.name.clone(),
        is_certificate: true,
    });

    let is_in_use = lock(&grant.last_refused).is_some_and(|at| now < at + IN_USE);
    let token = token.filter(|deadline| deadline.expires > now || is_in_use);
    let certificate =
        certificate.filter(|deadline| deadline.expires > now && grant.check_valid().is_ok());
    token.into_iter().chain(certificate)
}

impl Gate {
    fn deadlines(&self, now: SystemTime) -> Vec<Deadline> {
        let grants = self.grants.borrow();
        let grants = grants.iter().flat_map(|all| all.values());
        let current = grants.filter(|grant| !grant.credential.is_revoked);
        current.flat_map(|grant| deadlines(grant, now)).collect()
    }

    /// Returns a warning for each token or client certificate that is due for renewal.
    pub fn expiry_warnings(&self, now: SystemTime) -> Vec<String> {
        let mut due = self.deadlines(now);
        due.retain(|deadline| deadline.renewal <= now);
        due.sort();

        let warning = |deadline: &Deadline| {
            let name = &deadline.name;
            let at = show_time(deadline.expires);
            if deadline.is_certificate {
                format!(
                    "the client certificate of '{name}' expires at {at}. Ask its holder to renew it"
                )
            } else {
                let ends = if deadline.expires > now {
                    "expires"
                } else {
                    "is still in use, but expired"
                };
                format!(
                    "the token '{name}' {ends} at {at}. Give its holder a new one with `consortium \
                     token add`, and then run `consortium token revoke {name}`"
                )
            }
        };

        due.iter().take(WARNINGS_MAX).map(warning).collect()
    }

    /// Returns the metrics about the server's certificate and the tokens.
    pub(in crate::server) fn expiry_metrics(&self) -> String {
        let tls = self.tls();
        let tokens = self.deadlines(SystemTime::now());
        let certificate = tls.as_ref().map(|tls| tls.info());

        let mut text = String::new();
        for (name, help, time) in [
            (
                "consortium_certificate_expiry_timestamp_seconds",
                "when the certificate of the API expires",
                certificate.map(|info| info.expires),
            ),
            (
                "consortium_certificate_renewal_timestamp_seconds",
                "when the certificate of the API is due for renewal",
                certificate.map(|info| info.renewal_time()),
            ),
            (
                "consortium_token_expiry_timestamp_seconds",
                "when the first of the valid tokens expires",
                tokens.iter().map(|deadline| deadline.expires).min(),
            ),
            (
                "consortium_token_renewal_timestamp_seconds",
                "when the first of the valid tokens is due for renewal",
                tokens.iter().map(|deadline| deadline.renewal).min(),
            ),
        ] {
            let Some(time) = time else { continue };
            let since_epoch = time.duration_since(SystemTime::UNIX_EPOCH);
            let seconds = since_epoch.unwrap_or_default().as_secs();
            writeln!(
                text,
                "# HELP {name} {help}.\n# TYPE {name} gauge\n{name} {seconds}"
            )
            .ok();
        }

        text
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Credential, token_digest};
    use super::*;

    #[test]
    fn an_expired_token_is_announced_while_it_is_presented() {
        let now = SystemTime::now();
        let mut credential = Credential::operator("erp".into(), token_digest(b"secret"));
        credential.expires = Some(now - IN_USE);
        let grant = Grant::new(credential);
        assert_eq!(deadlines(&grant, now).count(), 0);
        assert_eq!(grant.check_request().map_err(|it| it.status), Err(401));
        assert_eq!(deadlines(&grant, now).count(), 1);
        assert_eq!(deadlines(&grant, now + IN_USE * 2).count(), 0);
    }

    #[test]
    fn a_token_is_announced_in_the_last_sixth_of_its_life_but_for_at_most_two_weeks() {
        let (start, hour) = (SystemTime::now(), Duration::from_secs(3_600));
        for (days, is_start_known, notice_days) in [(6, true, 1), (730, true, 14), (30, false, 14)]
        {
            let expires = start + hour * 24 * days;
            let mut credential = Credential::operator("erp".into(), token_digest(b"secret"));
            credential.expires = Some(expires);
            credential.issued = is_start_known.then_some(start);
            let gate = Gate::default();
            gate.require(vec![credential.clone()]);
            let due = expires - hour * 24 * notice_days;
            let counts = [due - hour, due, expires].map(|now| gate.expiry_warnings(now).len());
            assert_eq!(counts, [0, 1, 0], "{days} days");
            credential.is_revoked = true;
            gate.require(vec![credential]);
            assert_eq!(gate.expiry_warnings(due), [""; 0]);
        }
    }
}
