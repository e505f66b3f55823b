//! TCP, passwords and TLS, for SQL and for the change stream, with roles that are no superusers.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use consortium_admin::ports;

use super::postgres::{Server, run};
use super::tables::Rig;
use super::{alone, assert_says, source_of};

/// Who is let in how; nobody without TLS but `hashed`.
const RULES: &str = "local all postgres trust
    hostssl all salted 127.0.0.1/32 scram-sha-256
    hostssl all plain 127.0.0.1/32 password
    hostssl all shown 127.0.0.1/32 cert
    hostnossl all hashed 127.0.0.1/32 md5";

/// Makes `NAME.crt` and `NAME.key`, signed by `ca` unless it is that or `other`.
fn certify(rig: &Rig, name: &str) {
    let mut command = Command::new("openssl");
    let words = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN={name} \
         -keyout {name}.key -out {name}.crt"
    );
    command.current_dir(rig.path("")).args(words.split(' '));
    if !["ca", "other"].contains(&name) {
        let words = "-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
                     -addext subjectAltName=IP:127.0.0.1";
        command.args(words.split(' '));
    }
    run(&mut command).expect("openssl, which PostgreSQL's package brings, makes a certificate");
}

/// Has alice's server listen on loopback, with TLS.
fn listen(rig: &mut Rig) -> u16 {
    for name in ["ca", "other", "server", "shown"] {
        certify(rig, name);
    }
    for file in ["ca.crt", "server.crt", "server.key"] {
        rig.alice.put(
            file,
            &fs::read_to_string(rig.path(file)).expect("it was made"),
        );
    }
    rig.alice.put("pg_hba.conf", RULES);
    rig.alice
        .add("postgresql.conf", "ssl = on\nssl_ca_file = 'ca.crt'");
    listen_on_tcp(&mut rig.alice)
}

/// Restarts `server` on a free port of the loopback interface, and returns that port.
pub(crate) fn listen_on_tcp(server: &mut Server) -> u16 {
    server.stop("INT");
    let free = ports::free_pairs(1, &BTreeSet::new()).expect("a free port");
    server.port = free[0].0.port();
    let settings = format!("listen_addresses = '127.0.0.1'\nport = {}", server.port);
    server.add("postgresql.conf", &settings);
    server.start();
    server.port
}

#[test]
#[ignore = "long: it tries every method of authentication"]
fn every_way_to_be_let_in_carries_the_stream_and_a_wrong_server_is_refused() {
    let Some(mut rig) = alone() else { return };
    let port = listen(&mut rig);
    rig.alter(
        "
        CREATE ROLE keeper; GRANT CREATE ON DATABASE alice TO keeper;
        CREATE TABLE t (way text PRIMARY KEY); ALTER TABLE t OWNER TO keeper;
        SET password_encryption = 'scram-sha-256';
        CREATE ROLE salted LOGIN REPLICATION PASSWORD 'p@ss wörd' IN ROLE keeper;
        CREATE ROLE plain LOGIN REPLICATION PASSWORD 'secret' IN ROLE keeper;
        CREATE ROLE shown LOGIN REPLICATION IN ROLE keeper;
        SET password_encryption = md5;
        CREATE ROLE hashed LOGIN REPLICATION PASSWORD 'secret' IN ROLE keeper;",
    );
    rig.local("CREATE ROLE copier LOGIN; GRANT CREATE ON DATABASE bob TO copier");
    rig.apply_as("apply", &(rig.bob.url("bob") + "&user=copier"), &[]);
    fs::write(rig.path(".pgpass"), "*:*:alice:plain:secret").expect("written");
    fs::set_permissions(rig.path(".pgpass"), fs::Permissions::from_mode(0o600)).expect("ours");
    let pairs = format!("host=127.0.0.1 port={port} dbname=alice");
    let salted = format!("{pairs} user=salted password='p@ss wörd'");
    let ways = [
        format!("postgres://salted:p%40ss%20w%C3%B6rd@127.0.0.1:{port}/alice"),
        format!("{salted} sslmode=verify-full sslrootcert=ca.crt channel_binding=require"),
        format!("{salted} sslmode=verify-full sslrootcert=server.crt channel_binding=disable"),
        format!("{salted} host=elsewhere hostaddr=127.0.0.1 sslmode=verify-ca sslrootcert=ca.crt"),
        format!("{pairs} user=plain sslmode=require"),
        format!("{pairs} user=shown sslcert=shown.crt sslkey=shown.key"),
        format!("{pairs} user=hashed password=secret sslmode=disable"),
    ];
    for (number, address) in ways.iter().enumerate() {
        rig.start(
            "share",
            &["share", address, "--tables", "t", "--dir", "alice"],
        );
        rig.wait_for_log("share", "alice shares");
        rig.alter(&format!("INSERT INTO t VALUES ('{number}')"));
        rig.equal("t");
    }
    for (address, what) in [
        (
            format!("{pairs} user=salted password=mistaken"),
            "password authentication failed",
        ),
        (format!("{pairs} user=salted"), "PGPASSWORD"),
        (format!("{salted} sslmode=verify-ca"), "sslrootcert=FILE"),
        (
            format!("{salted} sslmode=require sslrootcert=other.crt"),
            "UnknownIssuer",
        ),
        (
            format!(
                "{salted} host=elsewhere hostaddr=127.0.0.1 sslmode=verify-full sslrootcert=ca.crt"
            ),
            "not valid for name",
        ),
        (
            format!("{pairs} user=plain channel_binding=require"),
            "channel binding",
        ),
    ] {
        rig.start(
            "share",
            &["share", &address, "--tables", "t", "--dir", "alice"],
        );
        let said = rig.stopped("share");
        assert_says(&said, what);
        assert!(
            !said.contains("mistaken") && !said.contains("wörd"),
            "{said}"
        );
    }
}

/// Creates certificates for the server's key: one without extensions, one that has expired, one of
/// an intermediate authority, and a list that revokes the usual one.
const UNUSUAL_CERTIFICATES: &str = r"set -e
    openssl req -new -key server.key -subj /CN=server -out request
    echo subjectAltName=IP:127.0.0.1 >names
    openssl x509 -req -in request -CA ca.crt -CAkey ca.key -set_serial 1 -out bare.crt
    openssl req -x509 -key other.key -subj /CN=middle -CA ca.crt -CAkey ca.key -out middle.crt
    openssl x509 -req -in request -CA middle.crt -CAkey other.key -extfile names -out deep.crt
    cat middle.crt ca.crt >chain.crt
    printf '%s\n' [ca] default_ca=ca database=index default_md=sha256 rand_serial=yes \
        serial=serial unique_subject=no new_certs_dir=. policy=any [any] CN=supplied >ca.conf
    touch index; mkdir -p revoked/.postgresql; cp ca.crt revoked/.postgresql/root.crt
    openssl ca -batch -config ca.conf -selfsign -keyfile server.key -in request -extfile names \
        -startdate 200101000000Z -enddate 200102000000Z -notext -out expired.crt
    authority='openssl ca -config ca.conf -cert ca.crt -keyfile ca.key'
    $authority -revoke server.crt
    $authority -gencrl -crldays 2 -out revoked/.postgresql/root.crl
    cp shown.key open.key; chmod 644 open.key";

#[test]
fn a_connection_is_encrypted_or_refused_whenever_that_of_psql_is() {
    let Some(mut rig) = source_of(&["alice"]) else {
        return;
    };
    let port = listen(&mut rig);
    let mut shell = Command::new("sh");
    run(shell
        .args(["-c", UNUSUAL_CERTIFICATES])
        .current_dir(rig.path("")))
    .expect("certificates");
    // Only an encrypted connection can log in.
    rig.alice.put(
        "pg_hba.conf",
        "local all all trust\nhostssl all all 127.0.0.1/32 trust",
    );
    let address = format!("hostaddr=127.0.0.1 port={port} dbname=alice user=postgres");
    let mut installed = None;
    for (certificate, version, variables, refusal) in [
        ("bare", "1.3", "", None),
        ("bare", "1.3", "PGHOST=not..valid", None),
        ("bare", "1.2", "", None),
        (
            "bare",
            "1.2",
            "PGSSLMINPROTOCOLVERSION=TLSv1.3",
            Some("ProtocolVersion"),
        ),
        ("deep", "1.3", "PGSSLROOTCERT=chain.crt", None),
        (
            "deep",
            "1.3",
            "PGSSLROOTCERT=middle.crt",
            Some("an intermediate CA is not enough"),
        ),
        (
            "expired",
            "1.3",
            "PGSSLROOTCERT=expired.crt",
            Some("Expired"),
        ),
        ("server", "1.3", "HOME=revoked", Some("root.crl")),
        (
            "server",
            "1.3",
            "PGSSLCERT=shown.crt PGSSLKEY=open.key",
            Some("0600"),
        ),
    ] {
        if installed.replace((certificate, version)) != installed {
            let file = fs::read_to_string(rig.path(&format!("{certificate}.crt")));
            rig.alice.put("server.crt", &file.expect("a certificate"));
            rig.alice.add(
                "postgresql.conf",
                &format!("ssl_max_protocol_version = 'TLSv{version}'"),
            );
            rig.restart_source("INT");
        }
        let environment = || variables.split(' ').filter_map(|it| it.split_once('='));
        let mut psql = rig.alice.tool("psql");
        psql.current_dir(rig.path(""))
            .env("HOME", ".")
            .env_remove("PGHOST");
        let theirs = run(psql.envs(environment()).args(["-Xc", "", &address]));
        assert_eq!(
            theirs.is_err(),
            refusal.is_some(),
            "{certificate} {variables}: {theirs:?}"
        );
        let mut check = rig.command(&["share", &address, "--check", "--dir=alice"]);
        match (run(check.envs(environment())), refusal) {
            (Ok(_), None) => {}
            (Err(said), Some(why)) => assert_says(&said, why),
            (ours, _) => panic!("{certificate} {variables}: {ours:?}"),
        }
    }
}
