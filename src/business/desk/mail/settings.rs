//! The company's settings for email, and each person's.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

use consortium_crypto::{Digest, sha256};
use hyper::Uri;
use lettre::Address;
use lettre::message::Mailbox;
use serde::{Deserialize, Deserializer, Serialize, de};
use serde_with::{DisplayFromStr, serde_as};
use url::{Host, Url};

use crate::access::caller::Identity;
use crate::api::EmailChoice;
use crate::config::is_protected;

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
    pub(super) password_file: Option<PathBuf>,
    pub(super) oauth: Option<OauthConfig>,
    #[serde(deserialize_with = "mailbox")]
    pub(super) from: Mailbox,
    /// The name with which the desk greets the server. The default is the sender's domain.
    pub(super) ehlo_name: Option<String>,
    domains: Option<Vec<String>>,
    #[serde(default)]
    pub(super) private_values: bool,
}

/// The section `[mail.oauth]`.
#[serde_as]
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct OauthConfig {
    #[serde_as(as = "DisplayFromStr")]
    pub(super) token_url: Url,
    pub(super) client_id: String,
    pub(super) client_secret_file: PathBuf,
    /// Without it, the desk uses the client credentials grant.
    pub(super) refresh_token_file: Option<PathBuf>,
    pub(super) scope: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Tls {
    #[default]
    Starttls,
    Implicit,
    None,
}

/// Reads `NAME <ADDRESS>` or an address. The name needs no quotes, whatever signs it has.
fn mailbox<'de, D: Deserializer<'de>>(input: D) -> Result<Mailbox, D::Error> {
    let text = String::deserialize(input)?;
    let text = text.trim();
    let parts = text
        .strip_suffix('>')
        .and_then(|text| text.rsplit_once('<'));
    let (name, address) = parts.unwrap_or(("", text));
    let name = name.trim().trim_matches('"');

    match address.parse() {
        Ok(address) if !name.contains(char::is_control) => {
            let name = (!name.is_empty()).then(|| name.to_owned());
            Ok(Mailbox::new(name, address))
        }
        Ok(_) | Err(_) => Err(de::Error::custom("expected NAME <ADDRESS>, or an address")),
    }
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

        let ways = usize::from(self.password_file.is_some()) + usize::from(self.oauth.is_some());
        if ways != usize::from(self.user.is_some()) {
            return Err(
                "to authenticate, [mail] needs `user`, and `password_file` or [mail.oauth]",
            );
        }
        if let Some(oauth) = &self.oauth
            && !is_protected(&oauth.token_url)
        {
            return Err("`token_url` in [mail.oauth] must use HTTPS");
        }
        if let Some(name) = &self.ehlo_name
            && !(name.is_ascii() && matches!(Host::parse(name), Ok(Host::Domain(_))))
        {
            return Err("`ehlo_name` in [mail] must be a host name");
        }
        Ok(())
    }

    pub(crate) fn resolve_paths(&mut self, dir: &Path) {
        let mut files = Vec::from_iter(&mut self.password_file);
        if let Some(oauth) = &mut self.oauth {
            files.push(&mut oauth.client_secret_file);
            files.extend(&mut oauth.refresh_token_file);
        }
        for file in files {
            *file = dir.join(&*file);
        }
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
    fn a_user_authenticates_in_exactly_one_protected_way() {
        let oauth = "[oauth]\nclient_id = 'desk'\nclient_secret_file = 'secret'\ntoken_url";
        for (text, is_valid) in [
            (format!("user = 'me'\n{oauth} = 'https://a.example'"), true),
            (format!("user = 'me'\n{oauth} = 'http://a.example'"), false),
            (format!("{oauth} = 'https://a.example'"), false),
            (
                format!("user = 'me'\npassword_file = 'a'\n{oauth} = 'https://a.example'"),
                false,
            ),
            ("ehlo_name = 'desk.a.example'".into(), true),
            ("ehlo_name = \"a\\r\\nQUIT\"".into(), false),
        ] {
            let config = config(&format!("server = 'mail.example:587'\n{text}"));
            assert_eq!(config.check().is_ok(), is_valid, "{text}");
        }
    }

    #[test]
    fn the_senders_name_can_have_commas_and_brackets() {
        let read = |text: &str| mailbox(toml::Value::from(text));
        for (text, name) in [
            ("desk@a.example", None),
            ("Works, Ltd <desk@a.example>", Some("Works, Ltd")),
            ("\"Works, Ltd\" <desk@a.example>", Some("Works, Ltd")),
            (
                "Müller (Köln) [Büro] <desk@a.example>",
                Some("Müller (Köln) [Büro]"),
            ),
        ] {
            let sender = read(text).unwrap();
            assert_eq!(sender.name.as_deref(), name);

            let message = lettre::Message::builder().from(sender.clone()).to(sender);
            let message = message.body(String::new()).expect(text);
            assert_eq!(
                message.envelope().from().unwrap().to_string(),
                "desk@a.example"
            );
        }
        for text in ["Desk", "Desk <desk>", "a\r\nBcc: b <desk@a.example>"] {
            read(text).expect_err(text);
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
