//! The desk's settings, which `docs/operate/desk.md` describes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirBuilder;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use consortium_util::fs::create_file;
use consortium_util::text_file;
use serde::{Deserialize, Serialize};
use url::{Host, Url};

use crate::decimal::Decimal;
use crate::mail::settings::MailConfig;
use crate::migrate::implied_provider_groups;

/// The name of the settings in the desk's directory.
pub const CONFIG_FILE: &str = "desk.toml";

/// The settings with which a new desk begins.
pub(crate) const STARTER: &str = include_str!("starter.toml");

/// In a list of spaces, this stands for all of them.
pub(crate) const ALL_SPACES: &str = "*";

/// For each of the provider's groups, the desk's groups that its people get.
pub(crate) type ProviderGroups = BTreeMap<String, BTreeSet<String>>;

/// The reason why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{}: {reason}", path.display())]
pub struct ConfigError {
    path: PathBuf,
    reason: String,
}

/// The contents of [`CONFIG_FILE`].
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Config {
    pub(crate) listen: SocketAddr,
    /// The address that people type, if it is not `http://` with `listen`.
    pub(crate) url: Option<String>,
    /// Declares that a proxy ends the TLS of `url`, and that the way from there is protected.
    behind_proxy: bool,
    pub(crate) tls: Option<TlsFiles>,
    pub(crate) mail: Option<MailConfig>,
    pub(crate) provider: Option<ProviderConfig>,
    provider_groups: Option<ProviderGroups>,
    #[serde(skip)]
    implied_provider_groups: ProviderGroups,
    pub(crate) groups: BTreeMap<String, Grant>,
    /// The spaces whose agreements need the approval of two different people.
    pub(crate) two_people: BTreeSet<String>,
    /// The spaces in which that also holds for the writes that need no partner.
    pub(crate) two_people_for: BTreeMap<String, Threshold>,
    /// The memory for the copies of all spaces. A space that exceeds its share is listed in part.
    pub(crate) memory_mib: usize,
}

/// Lets one person act if the amounts in `field` are not `above` a limit. Without both, nobody can.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Threshold {
    pub(crate) field: Option<String>,
    above: Option<toml::Value>,
}

impl Threshold {
    pub(crate) fn limit(&self) -> Option<Decimal> {
        let above = self.above.as_ref()?;
        match above.as_integer() {
            Some(whole) => Decimal::parse(&whole.to_string()),
            None => Decimal::parse(above.as_str()?),
        }
    }
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TlsFiles {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProviderConfig {
    pub(crate) issuer: String,
    pub(crate) client_id: String,
    pub(crate) client_secret_file: Option<PathBuf>,
    #[serde(default = "default_scopes")]
    pub(crate) scopes: Vec<String>,
    #[serde(default = "default_groups_claim")]
    pub(crate) groups_claim: String,
    /// The claim whose value the ledger records for ever, instead of a pseudonym.
    pub(crate) public_name_claim: Option<String>,
    /// How long ago a person may have authenticated at the provider. A higher value asks for fewer
    /// passwords, but above 1,800 the next person at a browser can resume an idle session.
    #[serde(default = "default_max_age_s")]
    pub(crate) max_age_s: u32,
}

/// The desk's registration at a provider. Under another one, a person can have another subject.
#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Registration {
    issuer: String,
    client_id: String,
}

impl Registration {
    pub(crate) fn new(issuer: &str, client_id: &str) -> Self {
        Self {
            issuer: issuer.trim_end_matches('/').to_owned(),
            client_id: client_id.to_owned(),
        }
    }
}

/// The rights of a group or a token, as lists of spaces.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Grant {
    pub(crate) read: BTreeSet<String>,
    pub(crate) write: BTreeSet<String>,
    pub(crate) approve: BTreeSet<String>,
    /// The fields that stay hidden in spite of these rights, each as `SPACE.FIELD`.
    pub(crate) hide: BTreeSet<String>,
    pub(crate) administer: bool,
}

pub(crate) fn covers(spaces: &BTreeSet<String>, name: &str) -> bool {
    spaces.contains(name) || spaces.contains(ALL_SPACES)
}

fn default_max_age_s() -> u32 {
    300
}

fn default_scopes() -> Vec<String> {
    vec!["profile".into()]
}

fn default_groups_claim() -> String {
    "groups".into()
}

impl Default for Config {
    fn default() -> Self {
        Self {
            listen: (Ipv4Addr::LOCALHOST, 7300).into(),
            url: None,
            behind_proxy: false,
            tls: None,
            mail: None,
            provider: None,
            provider_groups: None,
            implied_provider_groups: BTreeMap::new(),
            groups: BTreeMap::new(),
            two_people: BTreeSet::new(),
            two_people_for: BTreeMap::new(),
            memory_mib: 1024,
        }
    }
}

impl Config {
    /// Creates `dir` with the settings of a new desk, and returns whether it had none.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not writable.
    pub fn create_if_missing(dir: &Path) -> io::Result<bool> {
        let path = dir.join(CONFIG_FILE);
        if path.exists() {
            return Ok(false);
        }

        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        create_file(&path, STARTER.as_bytes())?;
        Ok(true)
    }

    /// Reads and checks the settings of the desk in `dir`. Relative paths in them begin there.
    ///
    /// # Errors
    ///
    /// Fails if the file is missing or invalid, or if others could read the desk's traffic.
    pub fn read(dir: &Path) -> Result<Self, ConfigError> {
        let path = dir.join(CONFIG_FILE);
        let failed = |reason: String| ConfigError {
            path: path.clone(),
            reason,
        };

        let text = text_file::read(&path, text_file::BYTES_MAX);
        let text = text.map_err(|error| failed(error.cause.to_string()))?;
        let mut config: Self = toml::from_str(&text).map_err(|error| failed(error.to_string()))?;
        config.check().map_err(|reason| failed(reason.into()))?;

        config.implied_provider_groups = implied_provider_groups(&config, &text);
        for group in config.provider_groups().values().flatten() {
            if !config.groups.contains_key(group) {
                return Err(failed(format!(
                    "[provider_groups] names '{group}', which is not in [groups]"
                )));
            }
        }

        if let Some(tls) = &mut config.tls {
            tls.certificate = dir.join(&tls.certificate);
            tls.key = dir.join(&tls.key);
        }
        if let Some(provider) = &mut config.provider
            && let Some(file) = &mut provider.client_secret_file
        {
            *file = dir.join(&*file);
        }
        if let Some(mail) = &mut config.mail {
            mail.resolve_paths(dir);
        }
        Ok(config)
    }

    /// Returns the names of the groups.
    pub fn group_names(&self) -> impl Iterator<Item = &str> {
        self.groups.keys().map(String::as_str)
    }

    /// Returns the spaces in which some or all changes need two people.
    pub(crate) fn two_people_names(&self) -> impl Iterator<Item = &String> {
        self.two_people.iter().chain(self.two_people_for.keys())
    }

    pub(crate) fn provider_groups(&self) -> &ProviderGroups {
        let written = self.provider_groups.as_ref();
        written.unwrap_or(&self.implied_provider_groups)
    }

    pub(crate) fn lacks_provider_groups(&self) -> bool {
        self.provider.is_some() && self.provider_groups.is_none()
    }

    pub(crate) fn registration(&self) -> Option<Registration> {
        let provider = self.provider.as_ref()?;
        Some(Registration::new(&provider.issuer, &provider.client_id))
    }

    /// Returns the rights of all these groups together. What one of them hides stays hidden.
    pub(crate) fn grant_of(&self, groups: &BTreeSet<String>) -> Grant {
        let mut all = Grant::default();
        for grant in groups.iter().filter_map(|group| self.groups.get(group)) {
            all.read.extend(grant.read.iter().cloned());
            all.write.extend(grant.write.iter().cloned());
            all.approve.extend(grant.approve.iter().cloned());
            all.hide.extend(grant.hide.iter().cloned());
            all.administer |= grant.administer;
        }
        all
    }

    /// Returns the scheme, host and port of the desk's address, if it listens on `address`.
    pub(crate) fn origin_at(&self, address: SocketAddr) -> String {
        match self.url.as_deref().map(Url::parse) {
            Some(Ok(url)) => url.origin().ascii_serialization(),
            Some(Err(_)) | None => format!("http://{address}"),
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        let mut is_https = false;
        if let Some(url) = &self.url {
            let url = Url::parse(url).or(Err("`url` is not an address"))?;
            if url.as_str() != url.origin().ascii_serialization() + "/" {
                return Err("`url` must have only a scheme, a host and a port");
            }
            if !is_protected(&url) {
                return Err("`url` must begin with https://, unless its host is this machine");
            }
            is_https = url.scheme() == "https";
        }

        let has_tls = self.tls.is_some() || self.behind_proxy;
        if !has_tls && !self.listen.ip().is_loopback() {
            return Err(
                "others could read what the desk sends beyond loopback: add a section [tls], or \
                 set `behind_proxy = true` if a proxy provides TLS",
            );
        }
        if has_tls != is_https {
            return Err("a `url` with https:// and either [tls] or `behind_proxy` need each other");
        }

        if let Some(provider) = &self.provider
            && !Url::parse(&provider.issuer).is_ok_and(|issuer| is_protected(&issuer))
        {
            return Err("`issuer` must begin with https://, unless its host is this machine");
        }
        for threshold in self.two_people_for.values() {
            let is_given = threshold.field.is_some() || threshold.above.is_some();
            if is_given && (threshold.field.is_none() || threshold.limit().is_none()) {
                return Err(
                    "a limit in [two_people_for] needs both `field` and `above`, which is a whole \
                     number, or a decimal one in quotes",
                );
            }
        }
        if self.memory_mib == 0 {
            return Err("`memory_mib` must be at least 1");
        }
        self.mail.as_ref().map_or(Ok(()), MailConfig::check)
    }
}

/// Returns whether nobody on the network can read or change the requests to `url`.
pub(crate) fn is_protected(url: &Url) -> bool {
    let is_loopback = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    };
    url.scheme() == "https" || url.scheme() == "http" && is_loopback
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_expose_traffic_are_refused() {
        let proxied = "listen = '192.0.2.1:1'\nbehind_proxy = true";
        let cases = [
            (String::new(), None),
            ("listen = '192.0.2.1:1'".into(), Some("beyond loopback")),
            (proxied.into(), Some("need each other")),
            (format!("{proxied}\nurl = 'https://desk.example'"), None),
            (
                format!("{proxied}\nurl = 'http://a.example'"),
                Some("https"),
            ),
            ("url = 'http://localhost:1/desk'".into(), Some("only a")),
            (
                "provider = { issuer = 'http://id.example', client_id = 'a' }".into(),
                Some("`issuer`"),
            ),
        ];
        for (text, expected) in cases {
            let checked = toml::from_str::<Config>(&text).unwrap().check();
            match expected {
                Some(words) => assert!(checked.unwrap_err().contains(words), "{text}"),
                None => checked.unwrap(),
            }
        }
    }
}
