//! Every key of `member.toml` in one struct, with the file's only reader and writer.

use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::text::{Scope, explain, merged, refused, with_string};
use super::{CONFIG_FILE, Config, ConfigError, text_in};

/// The largest allowed idle timeout, which is one day.
const IDLE_SECONDS_MAX: u64 = 86_400;
/// A larger cache than 1 TiB is probably a number of bytes.
const STATE_CACHE_MIB_MAX: u32 = 1 << 20;
/// A longer period than ten years is probably a number of seconds.
const KEY_ROTATION_HOURS_MAX: u32 = 10 * 365 * 24;
/// The environment variable that overrides `api_hosts`. It contains names separated by commas.
const API_HOSTS_VARIABLE: &str = "CONSORTIUM_API_HOSTS";
/// The keys that [`Settings::to_toml`] writes only if they differ from their defaults.
const RARELY_SET: [&str; 19] = [
    "api_ledger_keys",
    "api_url",
    "api_proxy_certificate",
    "api_company_rate",
    "api_certificate",
    "api_key",
    "api_client_ca",
    "api_idle_seconds",
    "ask_before_closing",
    "closed_books",
    "datagrams",
    "datagram_loss_percent",
    "disk_free_min_mib",
    "keep_hours",
    "keep_log_mib",
    "key_rotation_hours",
    "links_target",
    "state_cache_mib",
    "statistics_seconds",
];

/// All settings of one member. The default is what a new member directory gets.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Settings {
    /// Whether the API admits the keys of all members and of their named clients. The member then
    /// requires credentials, and creates a certificate unless it has one or is behind a proxy.
    pub api_ledger_keys: bool,
    /// The URL at which holders of those keys reach the API. If it is empty, it consists of the
    /// host of the member's address on the ledger and the port of `listen_api`.
    pub api_url: String,
    /// The file with the certificate of a proxy that terminates TLS at `api_url`, or `ca` if
    /// clients should verify the proxy with their certificate authorities.
    pub api_proxy_certificate: String,
    /// The requests or transactions per second that all keys of one company may send together, or
    /// 0 for no limit. Lower it if a partner's applications slow down your own.
    pub api_company_rate: u32,
    /// The PEM file with the API's certificate chain, relative to the member's directory. If it is
    /// empty, the API uses plain HTTP or an automatic certificate.
    pub api_certificate: PathBuf,
    /// The PEM file with the certificate's private key.
    pub api_key: PathBuf,
    /// The PEM file with the CAs that issue client certificates, or empty if there are none.
    pub api_client_ca: PathBuf,
    /// Whether other machines may reach the API although it lacks TLS or credentials.
    ///
    /// New member directories get `false`. If the key is absent, the member starts anyway and
    /// prints a warning.
    pub api_open: Option<bool>,
    /// The host names under which clients may reach the member.
    ///
    /// Omitting the key is not the same as giving an empty list. New member directories get
    /// `api_hosts = []`. A member without the key may be behind a proxy whose host name is not in
    /// any list. It therefore serves requests for unlisted host names, and only logs a warning.
    pub api_hosts: Option<Vec<String>>,
    /// The number of seconds after which an idle HTTP connection is closed.
    pub api_idle_seconds: u64,
    /// Whether a closing waits for a person even if the company has written nothing there.
    /// Otherwise the member's `archive` job consents to it.
    pub ask_before_closing: bool,
    /// The archive from which the member serves the keys of closed prefixes. A directory is
    /// relative to the member's own. If it is empty, the member only says where those keys are.
    pub closed_books: String,
    /// Whether the overlay may send small messages over UDP.
    pub datagrams: bool,
    /// The percentage of outgoing datagrams to drop deliberately, for testing.
    pub datagram_loss_percent: u8,
    /// The member warns if less than this many MiB are free on the disk of its data. Raise it if
    /// other programs can fill that disk quickly, and lower it if the disk is meant to be small.
    pub disk_free_min_mib: u32,
    /// With the overlays `hyparview`, `brahms` and `basalt`, a member that has more peers than this
    /// keeps links to only about half as many, and to the committee while it has a seat. Raise it
    /// above the number of members and observers to keep links to all of them.
    pub links_target: u16,
    /// The interval between log lines with the overlay's statistics, or 0 for none.
    pub statistics_seconds: u32,
    /// How long to keep blocks and events that no checkpoint needs any more. Raise it if an archive
    /// or a follower can be down for longer. If it is not set, but `keep_blocks` was raised or
    /// `keep_checkpoints` lowered, it is 0, because the operator has already chosen what to keep.
    pub keep_hours: u32,
    /// The maximum size of the log that is kept only because of `keep_hours`, in MiB. The member
    /// keeps less if its disk is short of space.
    pub keep_log_mib: u32,
    /// The age of a view at which this member requests a new one with fresh consensus keys, or 0 if
    /// it never does. The shortest period on the committee applies to all members. A shorter period
    /// makes stolen keys useless for more of the chain, but each view makes saved proofs larger.
    pub key_rotation_hours: u32,
    /// The memory in which `records` keeps recently written values, in MiB. With 0, it is an eighth
    /// of the memory that the process may use, up to 4 GiB. A larger cache reads and writes the
    /// disk less often if the state does not fit into it.
    pub state_cache_mib: u32,
    /// The remaining settings. In the file, these are top-level keys.
    #[serde(flatten)]
    pub config: Config,
}

impl Default for Settings {
    fn default() -> Self {
        Config::default().into()
    }
}

impl From<Config> for Settings {
    fn from(config: Config) -> Self {
        Self {
            api_ledger_keys: false,
            api_url: String::new(),
            api_proxy_certificate: String::new(),
            api_company_rate: 10_000,
            api_certificate: PathBuf::new(),
            api_key: PathBuf::new(),
            api_client_ca: PathBuf::new(),
            api_open: Some(false),
            api_hosts: Some(Vec::new()),
            api_idle_seconds: consortium_api::Limits::default().idle.as_secs(),
            ask_before_closing: false,
            closed_books: String::new(),
            datagrams: true,
            datagram_loss_percent: 0,
            disk_free_min_mib: 1 << 10,
            links_target: 25,
            statistics_seconds: 60,
            keep_hours: 7 * 24,
            keep_log_mib: 32 << 10,
            key_rotation_hours: 30 * 24,
            state_cache_mib: 0,
            config,
        }
    }
}

impl Settings {
    /// Loads the settings of the member in `dir` from its file, if there is one, and from the
    /// environment. Fails if the file cannot be read or a setting is invalid.
    pub fn load(dir: &Path) -> Result<Self, ConfigError> {
        let (place, text) = text_in(dir)?;
        Self::parse(&place, &text, |name| std::env::var(name).ok())
    }

    /// Parses and checks `text`. See [`Config::parse`] for the arguments.
    pub(super) fn parse(
        place: &str,
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let settings = Self::read(place, text, variable, Scope::All)?;
        settings.config.check(place)?;
        Ok(settings)
    }

    fn read(
        place: &str,
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
        scope: Scope,
    ) -> Result<Self, ConfigError> {
        let mut settings = merged(place, text, &variable, scope)?;

        let mut hosts_place = place;
        if let Some(list) = variable(API_HOSTS_VARIABLE).filter(|list| !list.is_empty()) {
            settings.api_hosts = Some(list.split(',').map(|name| name.trim().into()).collect());
            hosts_place = API_HOSTS_VARIABLE;
        }

        let mut names = settings.api_hosts.iter().flatten();
        if let Some(name) = names.find(|name| !is_host_name(name)) {
            let reason = format!(
                "api_hosts contains {name:?}, which is not a host name; write it like \
                 \"ledger.example\", without a scheme, port or wildcard"
            );
            return Err(refused(hosts_place, reason));
        }

        let files = [
            &settings.api_certificate,
            &settings.api_key,
            &settings.api_client_ca,
        ];
        let lacking = match files.map(|path| !path.as_os_str().is_empty()) {
            [true, false, _] => Some("api_certificate is set, but api_key is not"),
            [false, true, _] => Some("api_key is set, but api_certificate is not"),
            [false, false, true] => Some("api_client_ca needs api_certificate and api_key"),
            [true, true, _] | [false, false, false] => None,
        };
        if let Some(reason) = lacking.or(settings.key_access_error()) {
            return Err(refused(place, reason.into()));
        }

        let seconds = settings.api_idle_seconds;
        if !(1..=IDLE_SECONDS_MAX).contains(&seconds) {
            let reason = format!(
                "api_idle_seconds = {seconds}: it must be between 1 and {IDLE_SECONDS_MAX}"
            );
            return Err(refused(place, reason));
        }

        let mib = settings.state_cache_mib;
        if mib > STATE_CACHE_MIB_MAX {
            let reason =
                format!("state_cache_mib = {mib}: it must be at most {STATE_CACHE_MIB_MAX}");
            return Err(refused(place, reason));
        }

        let hours = settings.key_rotation_hours;
        if hours > KEY_ROTATION_HOURS_MAX {
            let reason = format!(
                "key_rotation_hours = {hours}: it must be at most {KEY_ROTATION_HOURS_MAX}, or 0 \
                 to request no rotations"
            );
            return Err(refused(place, reason));
        }

        let percent = settings.datagram_loss_percent;
        if percent > 100 {
            let reason = format!("datagram_loss_percent = {percent}: it must be between 0 and 100");
            return Err(refused(place, reason));
        }

        Ok(settings)
    }

    /// Returns the text of the file in `dir` with these string settings, and no other line changed.
    /// Fails if the file is a symbolic link, which the caller must not replace.
    pub fn text_with(dir: &Path, settings: &[(&str, &str)]) -> Result<String, ConfigError> {
        let (_, mut text) = text_in(dir)?;
        for (key, value) in settings.iter().rev() {
            text = with_string(&text, key, value);
        }

        let path = dir.join(CONFIG_FILE);
        // Root must not follow a link of the member's user, and replacing it would be a surprise.
        if path.is_symlink() {
            let lines = settings
                .iter()
                .map(|(key, value)| format!("{key} = {value:?}"));
            let lines = lines.collect::<Vec<_>>().join(" and ");
            let reason = format!("the file is a symbolic link, so add {lines} to it yourself");
            return Err(refused(&path.display().to_string(), reason));
        }

        Ok(text)
    }

    /// Returns [`Settings::api_idle_seconds`] as a duration.
    pub fn api_idle(&self) -> Duration {
        Duration::from_secs(self.api_idle_seconds)
    }

    /// Returns the text to save as `member.toml`.
    pub fn to_toml(&self) -> String {
        let defaults = Self::default().all_keys();
        let is_omitted = |line: &str| {
            let key = line.split_once(" = ").map_or("", |(key, _)| key);
            RARELY_SET.contains(&key) && defaults.lines().any(|default| default == line)
        };

        let all_keys = self.all_keys();
        let lines: Vec<&str> = all_keys.lines().filter(|line| !is_omitted(line)).collect();
        explain(&lines.join("\n"), |key| key.starts_with("api_"))
    }

    /// Returns every setting as TOML, with comments that explain some of them.
    pub fn explained(&self) -> String {
        explain(&self.all_keys(), |_| true)
    }

    fn all_keys(&self) -> String {
        let text = toml::to_string_pretty(self).expect("the settings must be serializable as TOML");
        match self.api_hosts {
            Some(_) => text,
            None => format!(
                "# Until you set api_hosts, requests for unknown host names are accepted and \
                 logged.\n{text}"
            ),
        }
    }
}

/// Like [`Settings::load`], but leaves `config` at its defaults. A program
/// can start a member with a [`Config`] of its own, which then replaces those values.
pub fn load_beside_config(dir: &Path) -> Result<Settings, ConfigError> {
    let (place, text) = text_in(dir)?;
    Settings::read(
        &place,
        &text,
        |name| std::env::var(name).ok(),
        Scope::BesideConfig,
    )
}

/// Returns the effective size of [`Settings::state_cache_mib`] in bytes.
pub fn state_cache_bytes(settings: &Settings) -> usize {
    let bytes = match settings.state_cache_mib {
        0 => super::memory::default_cache_bytes(1),
        mib => u64::from(mib) << 20,
    };
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// Returns whether `name` is a DNS name, an IPv4 address, or an IPv6 address in brackets.
pub fn is_host_name(name: &str) -> bool {
    let is_letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    let is_label = |label: &str| !label.is_empty() && label.chars().all(is_letter);
    let bracketed = name
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'));
    name.split('.').all(is_label)
        || bracketed.is_some_and(|address| address.parse::<Ipv6Addr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Settings, ConfigError> {
        Settings::parse("member.toml", text, |_| None)
    }

    #[test]
    fn written_settings_read_back() {
        let changed = Settings {
            api_ledger_keys: true,
            api_url: "https://a.example/ledger".into(),
            api_proxy_certificate: "ca".into(),
            api_company_rate: 0,
            api_certificate: "api.crt".into(),
            api_key: "api.key".into(),
            api_client_ca: "clients.crt".into(),
            api_open: None,
            api_hosts: None,
            api_idle_seconds: 620,
            ask_before_closing: true,
            closed_books: "s3://books".into(),
            datagrams: false,
            datagram_loss_percent: 100,
            disk_free_min_mib: 4,
            links_target: 8,
            statistics_seconds: 0,
            keep_hours: 1,
            keep_log_mib: 2,
            key_rotation_hours: 0,
            state_cache_mib: 3,
            config: Config::default(),
        };
        for settings in [Settings::default(), changed] {
            for text in [settings.to_toml(), settings.explained()] {
                assert_eq!(parse(&text).expect(&text), settings);
            }
        }
        let new_file = Settings::default().to_toml();
        assert!(new_file.ends_with(&format!(
            "\napi_hosts = []\n{}",
            Config::default().to_toml()
        )));
    }

    #[test]
    fn blocks_are_kept_for_a_week_unless_the_operator_has_chosen_what_to_keep() {
        for (text, hours) in [
            ("keep_blocks = 0\nkeep_checkpoints = 2", 168),
            ("keep_blocks = 500", 0),
            ("keep_checkpoints = 1", 0),
            ("keep_blocks = 500\nkeep_hours = 168", 168),
            ("keep_blocks = 500\nkeep_log_mib = 100", 168),
        ] {
            assert_eq!(parse(text).expect(text).keep_hours, hours, "{text}");
        }
    }

    #[test]
    fn an_invalid_value_is_rejected_with_its_key() {
        for text in [
            "api_idle_seconds = 0",
            "api_idle_seconds = 86401",
            "api_idle_seconds = \"1\"",
            "datagram_loss_percent = 101",
            "datagram_loss_percent = 1000",
            "key_rotation_hours = 2592000",
            "statistics_seconds = -1",
            "state_cache_mib = 134217728",
        ] {
            let error = Config::parse("member.toml", text, |_| None).expect_err(text);
            assert!(error.to_string().contains(text), "{error}");
        }
    }

    #[test]
    fn an_invalid_variable_is_named_instead_of_the_file() {
        let name = "CONSORTIUM_STATE_CACHE_MIB";
        let variable = |asked: &str| (asked == name).then(|| "-1".to_owned());
        let error = Config::parse("member.toml", "", variable).expect_err("a negative size");
        assert!(error.to_string().starts_with(name), "{error}");
    }

    #[test]
    fn api_hosts_is_absent_in_old_files_and_the_environment_overrides_it() {
        let names = |text: &str, list: &str| {
            let variable = |name: &str| (name == API_HOSTS_VARIABLE).then(|| list.to_owned());
            let settings = Settings::parse("member.toml", text, variable).expect(text);
            assert_eq!(parse(&settings.to_toml()).expect("it reads back"), settings);
            settings.api_hosts
        };
        assert_eq!(names("name = \"alice\"", ""), None);
        assert_eq!(names("api_hosts = []", ""), Some(vec![]));
        let file = "api_hosts = [\"a.example\"]";
        assert_eq!(names(file, "").expect("set"), ["a.example"]);
        let overridden = names(file, "b.example, c.example").expect("set");
        assert_eq!(overridden, ["b.example", "c.example"]);
    }

    #[test]
    fn an_entry_that_could_never_match_is_rejected() {
        for entry in [
            "'https://a.example'",
            "'a.example:443'",
            "'*.example'",
            "''",
            "7",
        ] {
            let text = format!("api_hosts = [{entry}]");
            let error = Config::parse("member.toml", &text, |_| None).expect_err(entry);
            assert!(error.to_string().contains("api_hosts"), "{error}");
        }
    }
}
