//! The servers and sessions that one job reuses for all its seeds.

use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::{Mutex, PoisonError};

use super::session::Session;
use crate::postgres::run;
use crate::rig::Rig;
use crate::{Lacking, Plan};

/// The destination databases. `bob` follows from the start. The other two begin after the last
/// step: `replay` reads all events, and `fill` loads the current state.
pub(super) const COPIES: [&str; 3] = ["bob", "replay", "fill"];

/// A killed client's sessions can outlive it for a moment, and keep its slot in use.
const END_SESSIONS: &str = "DO $$ BEGIN LOOP
    PERFORM pg_stat_clear_snapshot();
    PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'consortium';
    EXIT WHEN NOT FOUND; PERFORM pg_sleep(0.01);
    END LOOP; END $$";
const EMPTY_DATABASE: &str = "DO $$ DECLARE name name; BEGIN
    FOR name IN SELECT pubname FROM pg_publication LOOP
        EXECUTE format('DROP PUBLICATION %I', name);
    END LOOP; END $$;
    DROP SCHEMA IF EXISTS public, unshared, alice, consortium CASCADE; CREATE SCHEMA public";
const DROP_SLOTS: &str = "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots";

/// `dev` chooses ports that are free, so two ledgers that start together could get the same ones.
static STARTING: Mutex<()> = Mutex::new(());

pub(super) struct Site {
    pub(super) source: Session,
    /// A session with each of `COPIES`.
    pub(super) copies: [Session; 3],
    pub(super) rig: Rig,
}

impl Site {
    pub(super) fn new(plan: &Plan) -> Result<Self, Lacking> {
        let program = plan.program.canonicalize().expect("the program is there");
        let rig = Rig::without_ledger(&program).ok_or_else(|| Lacking("PostgreSQL".into()))?;
        let create = "CREATE DATABASE replay; CREATE DATABASE fill";
        rig.bob.sql("postgres", create);
        Ok(Self {
            source: Session::open(&rig.alice, "alice"),
            copies: COPIES.map(|database| Session::open(&rig.bob, database)),
            rig,
        })
    }

    /// Empties the databases and starts a new ledger.
    pub(super) fn reset(&mut self) {
        self.rig.kill_all();
        self.source.run(END_SESSIONS);
        self.source.run(DROP_SLOTS);
        self.copies[0].run(END_SESSIONS);
        for session in self.copies.iter().chain([&self.source]) {
            session.run(EMPTY_DATABASE);
        }
        let _starting = STARTING.lock().unwrap_or_else(PoisonError::into_inner);
        self.rig.new_ledger(&["alice"], &[]);
    }

    /// Starts `apply` for one of `COPIES`, under the name of that database.
    pub(super) fn start_apply(&mut self, database: &str) {
        let [url, api, genesis] = &self.rig.apply_without_member(database);
        let mut arguments = vec!["apply", url, api, genesis];
        arguments.extend((database != "fill").then_some("--history"));
        self.rig.start(database, &arguments);
    }

    /// Stops everything. Returns a directory with the ledger, the logs and dumps of the databases.
    pub(super) fn keep_evidence(mut self, transcript: &[String], details: &str) -> PathBuf {
        self.rig.kill_all();
        let folder = self.rig.keep_folder();
        let write = |name, text: &str| fs::write(folder.join(name), text).expect("written");
        write("failure.txt", details);
        write("transcript.sql", &transcript.join("\n"));
        let copies = COPIES.map(|database| (&self.rig.bob, database));
        for (server, database) in copies.into_iter().chain([(&self.rig.alice, "alice")]) {
            let dump = File::create(folder.join(format!("{database}.sql"))).expect("a file");
            let log = folder.join(format!("{database}-server.log"));
            fs::copy(server.socket().join("log"), log).expect("the server has a log");
            if let Err(why) = run(server.tool("pg_dump").arg(database).stdout(dump)) {
                eprintln!("cannot dump the database {database}: {why}");
            }
        }
        folder
    }
}
