//! The only reader and writer of `member.toml`.

use std::net::Ipv6Addr;
use std::path::Path;

use super::text::{explain, merged, refused, with_string};
use super::{CONFIG_FILE, Config, ConfigError, text_in};

/// The largest allowed idle timeout, which is one day.
const IDLE_SECONDS_MAX: u64 = 86_400;
/// A larger cache than 1 TiB is probably a number of bytes.
const STATE_CACHE_MIB_MAX: u32 = 1 << 20;
/// A longer period than ten years is probably a number of seconds.
const KEY_ROTATION_HOURS_MAX: u32 = 10 * 365 * 24;
/// The environment variable that overrides `api_hosts`. It contains names separated by commas.
const API_HOSTS_VARIABLE: &str = "CONSORTIUM_API_HOSTS";
/// The keys that [`Config::to_toml`] writes only if they differ from their defaults.
const RARELY_SET: [&str; 17] = [
    "api_ledger_keys",
    "api_url",
    "api_proxy_certificate",
    "api_company_rate",
    "api_certificate",
    "api_key",
    "api_client_ca",
    "api_idle_seconds",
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

impl Config {
    /// Loads the settings of the member in `dir` from its file, if there is one, and from the
    /// environment. Fails if the file cannot be read or a setting is invalid.
    pub fn load(dir: &Path) -> Result<Self, ConfigError> {
        let (place, text) = text_in(dir)?;
        Self::parse(&place, &text, |name| std::env::var(name).ok())
    }

    /// Parses settings from `text`, looking up environment variables with `variable`. `place` names
    /// the source of the text in errors. Fails if a setting is invalid.
    pub fn parse(
        place: &str,
        text: &str,
        variable: impl Fn(&str) -> Option<String>,
    ) -> Result<Self, ConfigError> {
        let mut settings = merged(place, text, &variable)?;
        settings.check(place)?;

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
    use crate::config::tests::parse;

    #[test]
    fn written_settings_read_back() {
        let changed = Config {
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
            datagrams: false,
            datagram_loss_percent: 100,
            disk_free_min_mib: 4,
            links_target: 8,
            statistics_seconds: 0,
            keep_hours: 1,
            keep_log_mib: 2,
            key_rotation_hours: 0,
            state_cache_mib: 3,
            ..Config::default()
        };
        for settings in [Config::default(), changed] {
            for text in [settings.to_toml(), settings.explained()] {
                assert_eq!(parse(&text).expect(&text), settings);
            }
        }
        let new_file = Config::default().to_toml();
        assert!(new_file.contains("\napi_hosts = []\n") && !new_file.contains("keep_hours"));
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
            let error = parse(text).expect_err(text);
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
            let settings = Config::parse("member.toml", text, variable).expect(text);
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
            let error = parse(&text).expect_err(entry);
            assert!(error.to_string().contains("api_hosts"), "{error}");
        }
    }
}
