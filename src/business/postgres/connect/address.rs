//! Parses connection strings as `psql` does: a URL, `key=value` pairs or a database name.
//!
//! Missing parameters come from libpq's environment variables, and the password can also come from
//! `~/.pgpass`.
//!
//! Invariants:
//! - No error message contains the password.
//!   Tested by `what_is_not_understood_is_refused_without_its_password`.
//! - An unsupported parameter that would affect which server is trusted is rejected, never ignored.
//!   Tested by `a_parameter_is_ignored_only_if_that_cannot_weaken_the_connection`.

use std::collections::BTreeMap;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use consortium_util::text_file;
use percent_encoding::percent_decode_str;

use super::siblings::Siblings;

/// The supported parameters, each with the environment variable that provides its default.
const KEYS: [(&str, &str); 20] = [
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
    ("ssl_max_protocol_version", "PGSSLMAXPROTOCOLVERSION"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcert", "PGSSLCERT"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslkey", "PGSSLKEY"),
    ("sslmode", "PGSSLMODE"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslsni", "PGSSLSNI"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("user", "PGUSER"),
];
/// The values that some of the supported parameters can have.
const CHOICES: [(&str, &[&str]); 5] = [
    ("channel_binding", &["disable", "prefer", "require"]),
    ("ssl_max_protocol_version", &TLS_VERSIONS),
    ("ssl_min_protocol_version", &TLS_VERSIONS),
    ("sslcertmode", &["disable", "allow"]),
    (
        "target_session_attrs",
        &[
            "any",
            "primary",
            "read-write",
            "standby",
            "read-only",
            "prefer-standby",
        ],
    ),
];
const TLS_VERSIONS: [&str; 4] = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"];
/// The parameters of libpq that we do not implement, and that cannot make a connection safer.
const IGNORED: [&str; 15] = [
    "client_encoding",
    "fallback_application_name",
    "gssdelegation",
    "gsslib",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "krbsrvname",
    "load_balance_hosts",
    "max_protocol_version",
    "replication",
    "sslcompression",
    "sslkeylogfile",
    "tcp_user_timeout",
];
/// The parameters that we do not implement, and that restrict trust or change where `psql`
/// connects. Each comes with its environment variable, and the values that are safe to ignore.
const REFUSED: [(&str, &str, &[&str]); 8] = [
    ("gssencmode", "PGGSSENCMODE", &["disable", "prefer"]),
    ("min_protocol_version", "PGMINPROTOCOLVERSION", &["3.0"]),
    ("require_auth", "PGREQUIREAUTH", &[]),
    ("requirepeer", "PGREQUIREPEER", &[]),
    ("service", "PGSERVICE", &[]),
    ("sslcrl", "PGSSLCRL", &[]),
    ("sslcrldir", "PGSSLCRLDIR", &[]),
    ("sslnegotiation", "PGSSLNEGOTIATION", &["postgres"]),
];
/// The server settings that libpq takes from the environment, and that can affect `--where`.
const SETTINGS: [(&str, &str); 2] = [("datestyle", "PGDATESTYLE"), ("timezone", "PGTZ")];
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
    /// The port of the first host.
    pub(super) port: u16,
    /// The port of each host.
    ports: Vec<u16>,
    pub(super) tls: Tls,
    pub(super) limit: Duration,
    pub(super) siblings: Siblings,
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
            None if text.is_empty() => BTreeMap::new(),
            None => [("dbname".into(), text.into())].into(),
        };

        given.retain(|key, _| !IGNORED.contains(&&key[..]));
        for (key, name, harmless) in REFUSED {
            let value = given.remove(key).or_else(|| variable(name));
            if value.is_some_and(|value| !value.is_empty() && !harmless.contains(&&value[..])) {
                return Err(format!(
                    "this value of the parameter {key} or the variable {name} is not supported"
                ));
            }
        }

        // libpq accepts these two as older spellings of `sslmode`.
        for (key, required, optional) in [("ssl", "true", None), ("requiressl", "1", Some("0"))] {
            match given.remove(key).as_deref() {
                Some(value) if value == required => {
                    let mode = given.entry("sslmode".into()).or_default();
                    if !mode.starts_with("verify") {
                        *mode = "require".into();
                    }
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

        for (key, name) in KEYS.into_iter().chain(SETTINGS) {
            if let Some(value) = variable(name).filter(|value| !value.is_empty()) {
                given.entry(key.into()).or_insert(value);
            }
        }
        if variable("PGREQUIRESSL").is_some_and(|value| value.starts_with('1')) {
            given.entry("sslmode".into()).or_insert("require".into());
        }

        // As in libpq, an empty value overrides the variable, and then stands for the default.
        given
            .retain(|key, value| !value.is_empty() || key == "sslmode" || key == "channel_binding");

        // A service often has no HOME, and libpq then asks the user database too.
        Self::of(given, std::env::home_dir().unwrap_or_default())
    }

    fn of(given: BTreeMap<String, String>, home: PathBuf) -> Result<Self, String> {
        let get = |key: &str| given.get(key).map(String::as_str);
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
        if tls == Tls::VerifyFull && get("hostaddr").is_some() && get("host").is_none() {
            return Err("sslmode=verify-full requires host in addition to hostaddr".into());
        }
        for (key, values) in CHOICES {
            if get(key).is_some_and(|value| !values.contains(&value)) {
                return Err(format!("{key} must be one of: {}", values.join(", ")));
            }
        }

        let seconds = get("connect_timeout").map(str::parse).transpose();
        let seconds = seconds.or(Err("connect_timeout must be a number of seconds"))?;
        let limit = match seconds {
            Some(seconds) if seconds > 0 => Duration::from_secs(seconds),
            _ => CONNECT_WITHIN,
        };
        let ports = ports(&given)?;
        let user = get("user").map(str::to_owned);
        let user = user.or_else(|| whoami::username().ok());

        Ok(Self {
            user: user.ok_or("cannot determine the current user name; specify a user")?,
            port: ports[0],
            ports,
            limit,
            tls,
            given,
            home,
            siblings: Siblings::default(),
        })
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.given.get(key).map(String::as_str)
    }

    /// Returns an address for each of the hosts, in their order.
    pub(super) fn servers(&self) -> impl Iterator<Item = Self> {
        self.ports.iter().enumerate().map(|(place, port)| {
            let mut server = self.clone();
            server.port = *port;
            server.ports = vec![*port];
            for key in ["host", "hostaddr"] {
                let list = server.given.remove(key).unwrap_or_default();
                let own = list.split(',').nth(place).filter(|host| !host.is_empty());
                server
                    .given
                    .extend(own.map(|host| (key.into(), host.into())));
            }
            server
        })
    }

    /// Returns whether `version`, which is one of [`TLS_VERSIONS`], may be used.
    pub(super) fn allows_tls_version(&self, version: &str) -> bool {
        let least = self.get("ssl_min_protocol_version").unwrap_or(version);
        let most = self.get("ssl_max_protocol_version").unwrap_or(version);
        (least..=most).contains(&version)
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
                // Anyone can create a socket in /tmp. If this system keeps its sockets elsewhere,
                // `psql` would not look there, so we accept only one of our own user.
                let [usual, temporary] = SOCKETS.map(inside);
                let is_trusted = temporary.symlink_metadata().is_ok_and(|socket| {
                    socket.uid() == rustix::process::geteuid().as_raw()
                        || !Path::new(SOCKETS[0]).exists()
                });
                Some(if is_trusted && !usual.exists() {
                    temporary
                } else {
                    usual
                })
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
        let is_owner_only = path.metadata().ok()?.permissions().mode() & 0o077 == 0;
        if !is_owner_only {
            return None;
        }
        let text = text_file::read(&path, text_file::BYTES_MAX).ok()?;

        let host = match self.host() {
            host if SOCKETS.contains(&host) => "localhost",
            host => host,
        };
        let port = self.port.to_string();
        let wanted = [host, &port, self.database(), &self.user];
        text.lines().find_map(|line| password_in(line, wanted))
    }
}

/// Returns the port of each host. A single port applies to all hosts.
fn ports(given: &BTreeMap<String, String>) -> Result<Vec<u16>, &'static str> {
    let count = |key: &str| given.get(key).map(|list| list.split(',').count());
    let hosts = count("host").or(count("hostaddr")).unwrap_or(1);
    if count("hostaddr").is_some_and(|count| count != hosts) {
        return Err("host and hostaddr must list the same number of servers");
    }
    if count("port").is_some_and(|count| count != 1 && count != hosts) {
        return Err("give one port, or one for each host");
    }

    let listed = given.get("port").map_or("", String::as_str).split(',');
    let read = |port: &str| match port {
        "" => Ok(PORT),
        _ => port
            .parse()
            .or(Err("the port must be a number up to 65535")),
    };
    listed.cycle().take(hosts).map(read).collect()
}

fn host_and_port(server: &str) -> (&str, &str) {
    match server
        .strip_prefix('[')
        .and_then(|rest| rest.split_once(']'))
    {
        Some((host, port)) => (host, port.trim_start_matches(':')),
        None => server.split_once(':').unwrap_or((server, "")),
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
    let (hosts, ports): (Vec<_>, Vec<_>) = server.split(',').map(host_and_port).unzip();
    let host = &hosts.join(",")[..];
    let port = &ports.join(",")[..];

    if server.contains('@') || database.contains('@') {
        return Err("in a URL's password, write @ as %40 and / as %2F".into());
    }

    let mut pairs = vec![("user", user), ("password", password), ("host", host)];
    pairs.extend([("port", port), ("dbname", database)]);
    pairs.retain(|(_, value)| !value.is_empty());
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

        text = match rest {
            Some(rest) => rest,
            None if quoted.is_none() => "",
            None => return Err("a quote is not closed in the connection string".into()),
        };
        pairs.insert(key.trim().into(), value);
    }
    Ok(pairs)
}

/// Returns the password from a line `host:port:database:user:password` if each of the other fields
/// is `*` or equals its entry in `wanted`.
fn password_in(mut line: &str, wanted: [&str; 4]) -> Option<String> {
    for wanted in wanted {
        let (field, rest) = until(line, |letter| letter == ':');
        if field != wanted && !line.starts_with("*:") {
            return None;
        }
        line = rest?;
    }
    Some(until(line, |letter| letter == ':').0)
}

/// Splits `text` at the first unescaped character that satisfies `is_end`. Returns the unescaped
/// first part, and the rest if such a character was found.
fn until(text: &str, is_end: impl Fn(char) -> bool) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut letters = text.chars();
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
            "postgres://u:secret@a,b/erp?port=1,2,3",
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
            ("ssl_min_protocol_version=TLSv1.4", None),
            ("sslmode=disable requiressl=1", Some(Tls::Require)),
            ("sslmode=''", None),
            ("sslmode=verify-full hostaddr=127.0.0.1", None),
            ("require_auth=scram-sha-256", None),
            ("sslcertmode=require", None),
        ] {
            assert_eq!(read(parameters).ok().map(|it| it.tls), want, "{parameters}");
        }
    }

    #[test]
    fn a_variable_that_restricts_trust_is_honoured_or_refused() {
        for (text, name, value, want) in [
            ("erp", "PGREQUIRESSL", "1", Some(Tls::Require)),
            ("sslmode=disable", "PGREQUIRESSL", "1", Some(Tls::Disable)),
            ("erp", "PGGSSENCMODE", "require", None),
            (
                "gssencmode=disable",
                "PGGSSENCMODE",
                "require",
                Some(Tls::Prefer),
            ),
            ("erp", "PGSSLCERTMODE", "require", None),
            ("erp", "PGSSLNEGOTIATION", "direct", None),
            ("erp", "PGMINPROTOCOLVERSION", "3.2", None),
            ("erp", "PGREQUIREPEER", "postgres", None),
            ("erp", "PGSSLCRLDIR", "lists", None),
            ("erp", "PGSSLROOTCERT", "system", Some(Tls::VerifyFull)),
            (
                "sslrootcert=''",
                "PGSSLROOTCERT",
                "system",
                Some(Tls::Prefer),
            ),
        ] {
            let address = Address::with(text, |it| (it == name).then(|| value.into()));
            assert_eq!(address.ok().map(|it| it.tls), want, "{text} {name}");
        }
    }

    #[test]
    fn each_of_several_hosts_gets_its_port() {
        for (text, want) in [
            ("postgres://a:1,[::1]:2,c/erp", "a 1, ::1 2, c 5432"),
            ("host=a,b", "a 6000, b 6000"),
            ("host=a,,/run port=1,2,", "a 1, localhost 2, /run 5432"),
            ("hostaddr=127.0.0.1,::1 port=7", "127.0.0.1 7, ::1 7"),
        ] {
            let address = read(text).expect(text);
            let servers = address
                .servers()
                .map(|it| format!("{} {}", it.host(), it.port));
            assert_eq!(Vec::from_iter(servers).join(", "), want);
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
        fn no_text_makes_it_panic(text in "(postgres://)?[a,@/:?&=%'\\\\\\[\\] é]{0,12}") {
            prop_assert!(read(&text).err().is_none_or(|why| !why.is_empty()));
        }
    }
}
