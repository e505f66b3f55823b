//! The company's settings for email, and each person's.

use std::net::IpAddr;
use std::path::PathBuf;

use consortium_crypto::{Digest, sha256};
use hyper::Uri;
use lettre::Address;
use lettre::message::Mailbox;
use serde::{Deserialize, Serialize};
use serde_with::{DisplayFromStr, serde_as};

use crate::access::caller::Identity;
use crate::api::EmailChoice;

/// The section `[mail]`.
#[serde_as]
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MailConfig {
    #[serde_as(as = "DisplayFromStr")]
    pub(super) server: Uri,
    #[serde(default)]
    pub(super) tls: Tls,
    pub(super) user: Option<String>,
    pub(crate) password_file: Option<PathBuf>,
    #[serde_as(as = "DisplayFromStr")]
    pub(super) from: Mailbox,
    domains: Option<Vec<String>>,
    #[serde(default)]
    pub(super) private_values: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Tls {
    #[default]
    Starttls,
    Implicit,
    None,
}

impl MailConfig {
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let server = self.server.to_string();
        if self.server.port().is_none() || server.contains(['/', '@']) {
            return Err("`server` in [mail] must have the form HOST:PORT");
        }

        let host = self
            .server
            .host()
            .unwrap_or_default()
            .trim_matches(['[', ']']);
        let is_local = host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        if self.tls == Tls::None && !is_local {
            return Err("the mail server needs TLS, unless it is on this machine");
        }
        if self.user.is_some() != self.password_file.is_some() {
            return Err("`user` and `password_file` in [mail] need each other");
        }
        Ok(())
    }

    pub(super) fn domains(&self) -> Vec<String> {
        let own = || vec![self.from.email.domain().to_owned()];
        self.domains.clone().unwrap_or_else(own)
    }

    /// Accepts only the company's addresses, so that a stolen session cannot leave a lasting leak.
    pub(super) fn recipient(&self, text: &str) -> Result<Address, String> {
        // With quotes, `%` or `!`, a server may pass the message on to another domain.
        let is_plain = |letter: char| letter.is_alphanumeric() || "._-+'".contains(letter);
        let domains = self.domains();
        if let Ok(address) = text.parse::<Address>()
            && address.user().chars().all(is_plain)
            && domains
                .iter()
                .any(|domain| domain.eq_ignore_ascii_case(address.domain()))
        {
            return Ok(address);
        }
        Err(format!("enter one address at {}", domains.join(" or ")))
    }
}

/// A person's request for email. It is a file, so that it outlasts a new key and a restore.
#[derive(Serialize, Deserialize)]
pub(super) struct Subscription {
    pub(super) identity: Identity,
    pub(super) sign_outs: u64,
    pub(super) choice: EmailChoice,
}

impl Subscription {
    pub(super) fn address(&self) -> &str {
        self.choice.address.as_deref().unwrap_or_default()
    }

    /// A corrected address has a new history, so it gets all that waits.
    pub(super) fn history_id(&self) -> Digest {
        sha256(&[
            self.address().as_bytes(),
            b"\0",
            self.identity.subject.as_bytes(),
        ])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(text: &str) -> MailConfig {
        toml::from_str(&format!("from = 'Desk <desk@a.example>'\n{text}")).unwrap()
    }

    #[test]
    fn a_server_needs_a_port_and_tls_beyond_loopback() {
        for (text, is_valid) in [
            ("server = 'mail.example:587'", true),
            ("server = '[::1]:25'\ntls = 'none'", true),
            ("server = 'mail.example:25'\ntls = 'none'", false),
            ("server = 'mail.example'", false),
            ("server = 'smtps://mail.example:465'", false),
            ("server = 'me:hush@mail.example:587'", false),
            ("server = 'mail.example:587'\nuser = 'me'", false),
        ] {
            assert_eq!(config(text).check().is_ok(), is_valid, "{text}");
        }
    }

    #[test]
    fn an_address_cannot_lead_outside_the_company_or_add_a_header() {
        let config = config("server = 'mail.example:587'");
        config.recipient("ann.o'neil+desk@A.example").unwrap();
        for address in [
            "",
            "ann@b.example",
            "ann@a.example.b.example",
            "ann%b.example@a.example",
            "\"ann@b.example\"@a.example",
            "ann@b.example, bo@a.example",
            "ann@a.example\r\nBcc: bo@a.example",
            "=?utf-8?q?x?=@a.example",
        ] {
            config.recipient(address).expect_err(address);
        }
    }
}
