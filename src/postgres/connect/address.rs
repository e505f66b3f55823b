//! Parses connection strings as `psql` does: a URL, `key=value` pairs or a database name.
//!
//! Missing parameters come from libpq's environment variables, and the password can also come from
//! `~/.pgpass`.
//!
//! Invariants:
//! - No error message contains the password.
//! - An unsupported parameter that would affect which server is trusted is rejected, never ignored.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use percent_encoding::percent_decode_str;

/// The supported parameters, each with the environment variable that provides its default.
const KEYS: [(&str, &str); 15] = [
    ("application_name", "PGAPPNAME"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("dbname", "PGDATABASE"),
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("options", "PGOPTIONS"),
    ("passfile", "PGPASSFILE"),
    ("password", "PGPASSWORD"),
    ("port", "PGPORT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("user", "PGUSER"),
];
/// The parameters of libpq that we do not implement, each with the values for which ignoring it is
/// harmless. `*` stands for any value. Any other value would restrict which servers are trusted, or
/// change where we connect.
const IGNORED: [(&str, &[&str]); 28] = [
    ("client_encoding", &["*"]),
    ("fallback_application_name", &["*"]),
    ("gssdelegation", &["*"]),
    ("gssencmode", &["disable", "prefer"]),
    ("gsslib", &["*"]),
    ("keepalives", &["*"]),
    ("keepalives_count", &["*"]),
    ("keepalives_idle", &["*"]),
    ("keepalives_interval", &["*"]),
    ("krbsrvname", &["*"]),
    ("load_balance_hosts", &["*"]),
    ("max_protocol_version", &["*"]),
    ("min_protocol_version", &["3.0"]),
    ("replication", &["0", "false", "no", "off", "database"]),
    ("require_auth", &[]),
    ("requirepeer", &[]),
    ("service", &[]),
    ("ssl_max_protocol_version", &["TLSv1.3"]),
    ("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2"]),
    ("sslcertmode", &["allow"]),
    ("sslcompression", &["*"]),
    ("sslcrl", &[]),
    ("sslcrldir", &[]),
    ("sslkeylogfile", &["*"]),
    ("sslnegotiation", &["postgres"]),
    ("sslsni", &["*"]),
    ("target_session_attrs", &["*"]),
    ("tcp_user_timeout", &["*"]),
];
/// Environment variables that we do not support, and that restrict which servers `psql` trusts.
/// Setting one is an error, because ignoring it could make us trust the wrong server.
const REFUSED: [&str; 5] = [
    "PGREQUIREAUTH",
    "PGREQUIREPEER",
    "PGSERVICE",
    "PGSSLCRL",
    "PGSSLCRLDIR",
];
/// The directories to search for the server's socket: Debian's, and then PostgreSQL's default.
const SOCKETS: [&str; 2] = ["/var/run/postgresql", "/tmp"];
const PORT: u16 = 5432;
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The values of `sslmode`, from the weakest to the strictest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Tls {
    Disable,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// The location of a database and the credentials for it.
#[derive(Clone)]
pub struct Address {
    given: BTreeMap<String, String>,
    home: PathBuf,
    pub(crate) user: String,
    pub(super) port: u16,
    pub(super) tls: Tls,
    pub(super) limit: Duration,
}

impl Address {
    /// Parses `text`, and takes missing parameters from the environment. The error describes what
    /// is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        Self::with(text, |name| std::env::var(name).ok())
    }

    fn with(text: &str, variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let mut given = match text.split_once("://") {
            Some(("postgres" | "postgresql", rest)) => of_url(rest)?,
            _ if text.contains('=') => of_pairs(text)?,
            Some(_) => return Err("a URL must start with postgres://".into()),
            None => [("dbname".into(), text.into())].into(),
        };
        given.retain(|_, value| !value.is_empty());
        for (key, harmless) in IGNORED {
            let is_harmless = |value: &str| harmless == ["*"] || harmless.contains(&value);
            if given.remove(key).is_some_and(|value| !is_harmless(&value)) {
                return Err(format!(
                    "this value of the parameter {key} is not supported"
                ));
            }
        }
        // libpq accepts these two as older spellings of `sslmode`.
        for (key, required, optional) in [("ssl", "true", None), ("requiressl", "1", Some("0"))] {
            match given.remove(key).as_deref() {
                Some(value) if value == required => {
                    given.entry("sslmode".into()).or_insert("require".into());
                }
                value if value.is_none() || value == optional => {}
                _ => return Err(format!("use sslmode instead of the parameter {key}")),
            }
        }
        let is_known = |key: &String| KEYS.iter().any(|(known, _)| known == key);
        if !given.keys().all(is_known) {
            let known = KEYS.map(|(key, _)| key).join(", ");
            return Err(format!(
                "unsupported parameter; the supported ones are: {known}"
            ));
        }
        if let Some(name) = REFUSED.iter().find(|name| variable(name).is_some()) {
            return Err(format!("{name} is set, but is not supported"));
        }
        for (key, name) in KEYS {
            if let Some(value) = variable(name).filter(|value| !value.is_empty()) {
                given.entry(key.into()).or_insert(value);
            }
        }
        Self::of(given, variable("HOME").unwrap_or_default().into())
    }

    fn of(given: BTreeMap<String, String>, home: PathBuf) -> Result<Self, String> {
        let get = |key: &str| given.get(key).map(String::as_str);
        if get("host").is_some_and(|host| host.contains(',')) {
            return Err("multiple hosts are not supported".into());
        }
        let tls = match get("sslmode") {
            None if get("sslrootcert") == Some("system") => Tls::VerifyFull,
            Some("disable") => Tls::Disable,
            None | Some("allow" | "prefer") => Tls::Prefer,
            Some("require") => Tls::Require,
            Some("verify-ca") => Tls::VerifyCa,
            Some("verify-full") => Tls::VerifyFull,
            Some(_) => {
                return Err(
                    "sslmode must be disable, prefer, require, verify-ca or verify-full".into(),
                );
            }
        };
        if get("sslrootcert") == Some("system") && tls != Tls::VerifyFull {
            return Err("sslrootcert=system requires sslmode=verify-full".into());
        }
        if get("channel_binding").is_some_and(|it| !["disable", "prefer", "require"].contains(&it))
        {
            return Err("channel_binding must be disable, prefer or require".into());
        }
        let seconds = get("connect_timeout").map(str::parse).transpose();
        let seconds = seconds.or(Err("connect_timeout must be a number of seconds"))?;
        let port = get("port").map_or(Ok(PORT), str::parse);
        let user = get("user").map(str::to_owned);
        let user = user.or_else(|| whoami::username().ok());
        Ok(Self {
            user: user.ok_or("cannot determine the current user name; specify a user")?,
            port: port.or(Err("the port must be a number up to 65535"))?,
            limit: (seconds.filter(|it| *it > 0)).map_or(CONNECT_WITHIN, Duration::from_secs),
            tls,
            given,
            home,
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.given.get(key).map(String::as_str)
    }

    /// Returns the name of the database.
    pub fn database(&self) -> &str {
        self.get("dbname").unwrap_or(&self.user)
    }

    /// Returns the path of the server's Unix socket, or `None` if the connection uses TCP.
    pub(super) fn socket(&self) -> Option<PathBuf> {
        let inside = |folder: &str| Path::new(folder).join(format!(".s.PGSQL.{}", self.port));
        match (self.get("hostaddr"), self.get("host")) {
            (Some(_), _) => None,
            (None, Some(host)) => host.starts_with('/').then(|| inside(host)),
            (None, None) => {
                let found = SOCKETS.map(inside).into_iter().find(|path| path.exists());
                Some(found.unwrap_or_else(|| inside(SOCKETS[0])))
            }
        }
    }

    /// Returns the host name that the server's certificate must contain.
    pub(super) fn host(&self) -> &str {
        let named = self.get("host").or(self.get("hostaddr"));
        named.unwrap_or("localhost")
    }

    /// Returns the path in the parameter `key`, or else the file `usual` in the home directory if
    /// it exists.
    pub(super) fn file(&self, key: &str, usual: &str) -> Option<PathBuf> {
        let usual = || Some(self.home.join(usual)).filter(|path| path.exists());
        self.get(key).map(PathBuf::from).or_else(usual)
    }

    /// Returns the given password, or else the first match in the password file. As in libpq, the
    /// file is ignored if other users have access to it.
    pub(crate) fn password(&self) -> Option<String> {
        if let Some(password) = self.get("password") {
            return Some(password.into());
        }
        let path = self.file("passfile", ".pgpass")?;
        let is_private = path.metadata().ok()?.permissions().mode() & 0o077 == 0;
        let text = std::fs::read_to_string(path).ok().filter(|_| is_private)?;
        let host = Some(self.host()).filter(|host| !SOCKETS.contains(host));
        let (host, port) = (host.unwrap_or("localhost"), self.port.to_string());
        let wanted = [host, &port, self.database(), &self.user];
        text.lines().find_map(|line| password_in(line, wanted))
    }
}

/// Parses the part of a URL that follows `postgres://`.
fn of_url(rest: &str) -> Result<BTreeMap<String, String>, String> {
    // Split off the login first, because a password may contain `?`. It cannot contain `/`.
    let (login, rest) = match rest.find(['@', '/']).map(|at| rest.split_at(at)) {
        Some((login, rest)) if rest.starts_with('@') => (login, &rest[1..]),
        Some(_) | None => ("", rest),
    };
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
    let (host, port) = match server.strip_prefix('[').and_then(|it| it.split_once(']')) {
        Some((host, port)) => (host, port.trim_start_matches(':')),
        None => server.split_once(':').unwrap_or((server, "")),
    };
    if server.contains('@') || database.contains('@') {
        return Err("in a URL's password, write @ as %40 and / as %2F".into());
    }
    let mut pairs = vec![("user", user), ("password", password), ("host", host)];
    pairs.extend([("port", port), ("dbname", database)]);
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        pairs.push(pair.split_once('=').ok_or("a parameter has no =")?);
    }
    let decoded = |(key, value): (&str, &str)| {
        let value = percent_decode_str(value).decode_utf8();
        Ok((key.into(), value.or(Err("the URL is not UTF-8"))?.into()))
    };
    pairs.into_iter().map(decoded).collect()
}

/// Parses `key = value` pairs. A value with spaces is enclosed in single quotes, and `\` escapes
/// the next character.
fn of_pairs(mut text: &str) -> Result<BTreeMap<String, String>, String> {
    let mut pairs = BTreeMap::new();
    while !text.trim().is_empty() {
        let (key, rest) = text
            .split_once('=')
            .ok_or("a parameter is missing its = sign; write name=value")?;
        let rest = rest.trim_start();
        let quoted = rest.strip_prefix('\'');
        let (value, rest) = match quoted {
            Some(rest) => until(rest, |letter| letter == '\''),
            None => until(rest, char::is_whitespace),
        };
        let ended = quoted.is_none().then_some("");
        text = rest
            .or(ended)
            .ok_or("a quote is not closed in the connection string")?;
        pairs.insert(key.trim().into(), value);
    }
    Ok(pairs)
}

/// Returns the password from a line `host:port:database:user:password` if each of the other fields
/// is `*` or equals its entry in `wanted`.
fn password_in(mut line: &str, wanted: [&str; 4]) -> Option<String> {
    for wanted in wanted {
        let (field, rest) = until(line, |letter| letter == ':');
        let fits = field == wanted || line.starts_with("*:");
        line = rest.filter(|_| fits)?;
    }
    Some(until(line, |letter| letter == ':').0)
}

/// Splits `text` at the first unescaped character that satisfies `is_end`. Returns the unescaped
/// first part, and the rest if such a character was found.
fn until(text: &str, is_end: impl Fn(char) -> bool) -> (String, Option<&str>) {
    let (mut value, mut letters) = (String::new(), text.chars());
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => value.extend(letters.next()),
            _ if is_end(letter) => return (value, Some(letters.as_str())),
            _ => value.push(letter),
        }
    }
    (value, None)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::*;

    fn read(text: &str) -> Result<Address, String> {
        let variables = [("PGUSER", "env"), ("PGPORT", "6000")];
        let found = |name: &str| variables.iter().find(|(known, _)| *known == name);
        Address::with(text, |name| found(name).map(|(_, value)| (*value).into()))
    }

    #[test]
    fn every_form_of_psql_is_read() {
        for (text, want) in [
            ("erp", "env - localhost 6000 erp"),
            ("postgres:///erp", "env - localhost 6000 erp"),
            ("postgresql://", "env - localhost 6000 env"),
            ("postgres://u:p%40?x@db:1/a%20b", "u p@?x db 1 a b"),
            ("postgres://[::1]:2/erp?user=u", "u - ::1 2 erp"),
            ("postgres://%2Frun/erp?keepalives=1", "env - /run 6000 erp"),
            ("postgres:///erp?host=/run&port=3", "env - /run 3 erp"),
            (
                r"host = db password='a \'b' dbname=a\ b",
                "env a 'b db 6000 a b",
            ),
        ] {
            let it = read(text).expect(text);
            let (password, host) = (it.get("password").unwrap_or("-"), it.host());
            let got = format!(
                "{} {password} {host} {} {}",
                it.user,
                it.port,
                it.database()
            );
            assert_eq!(got, want);
        }
    }

    #[test]
    fn what_is_not_understood_is_refused_without_its_password() {
        for text in [
            "mysql://u:secret@db/erp",
            "postgres://u:secret@db:port/erp",
            "postgres://u:sec@ret@db/erp",
            "postgres://u:sec/ret@db/erp",
            "postgres://u:secret@a,b/erp",
            "postgres://u:secret@db/erp?sslmode=verify",
            "postgres://u:secret@db/erp?sslcrl=file",
            "password=my secret host=db",
            "password='secret",
        ] {
            let why = read(text).err().expect(text);
            assert!(!why.contains("sec"), "{why}");
        }
    }

    #[test]
    fn a_parameter_is_ignored_only_if_that_cannot_weaken_the_connection() {
        for (parameters, want) in [
            (
                "gssencmode=disable sslcompression=0 sslsni=1",
                Some(Tls::Prefer),
            ),
            (
                "ssl_min_protocol_version=TLSv1.2 krbsrvname=postgres",
                Some(Tls::Prefer),
            ),
            ("requiressl=1 load_balance_hosts=random", Some(Tls::Require)),
            ("gssencmode=require", None),
            ("ssl_min_protocol_version=TLSv1.3", None),
            ("require_auth=scram-sha-256", None),
            ("sslcertmode=require", None),
        ] {
            assert_eq!(read(parameters).ok().map(|it| it.tls), want, "{parameters}");
        }
    }

    #[test]
    fn a_line_of_the_password_file_fits_by_fields_or_stars() {
        for (line, want) in [
            ("db:1:erp:u:a\\:b", Some("a:b")),
            ("*:*:*:*:any", Some("any")),
            ("db:1:erp:other:no", None),
            ("\\*:1:erp:u:no", None),
            ("db:1:erp:u", None),
        ] {
            assert_eq!(password_in(line, ["db", "1", "erp", "u"]).as_deref(), want);
        }
    }

    proptest! {
        #![proptest_config(Config {
            rng_seed: RngSeed::Fixed(20),
            failure_persistence: None,
            ..Config::default()
        })]

        #[test]
        fn any_password_can_be_written_in_both_forms(password in "[a@/:?&=%'\\\\ é]{1,9}") {
            let quoted = password.replace('\\', "\\\\").replace('\'', "\\'");
            let set = percent_encoding::NON_ALPHANUMERIC;
            let encoded = percent_encoding::utf8_percent_encode(&password, set);
            for text in [format!("password='{quoted}'"), format!("postgres://u:{encoded}@h")] {
                prop_assert_eq!(read(&text).map(|it| it.password()), Ok(Some(password.clone())));
            }
        }

        #[test]
        fn no_text_makes_it_panic(text in "(postgres://)?[a@/:?&=%'\\\\\\[\\] é]{0,12}") {
            prop_assert!(read(&text).err().is_none_or(|why| !why.is_empty()));
        }
    }
}
