//! Runs the steps of one seed. A statement that PostgreSQL rejects, such as an impossible cast, is
//! skipped.

use std::collections::BTreeMap;

use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::session::Session;
use super::site::Site;
use super::statements::{Generator, SETUP, TABLES};
use super::verdict::{self, Failure};

/// The progress of one seed.
#[derive(Default)]
pub(super) struct Record {
    pub(super) transcript: Vec<String>,
    pub(super) counts: BTreeMap<&'static str, u64>,
}

impl Record {
    fn add(&mut self, kind: &'static str, line: String) {
        *self.counts.entry(kind).or_default() += 1;
        self.transcript.push(line);
    }
}

pub(super) struct Trial<'a> {
    site: &'a mut Site,
    record: &'a mut Record,
    generator: Generator,
    /// The arguments of the programs that were killed and have not been started again.
    stopped: BTreeMap<&'static str, Vec<String>>,
}

impl<'a> Trial<'a> {
    pub(super) fn new(site: &'a mut Site, record: &'a mut Record, seed: u64) -> Self {
        let rng = ChaCha8Rng::seed_from_u64(seed);
        Self {
            site,
            record,
            generator: Generator { rng },
            stopped: BTreeMap::new(),
        }
    }

    pub(super) fn run(mut self, steps: u32) -> Result<(), Failure> {
        self.site.reset();
        self.site.source.run(verdict::CREATE_PROBE);
        self.execute("setup", SETUP);
        for table in &TABLES[..3] {
            let create = self.generator.create(table);
            self.execute("setup", &create);
        }
        // The background comparison would repair, and so hide, the differences that we look for.
        let rig = &mut self.site.rig;
        rig.share(&["--schema", "public", "--compare-every", "0s"]);
        self.site.start_apply("bob");
        verdict::wait_for(self.site, "the start of share", |site| {
            site.rig.log("share").contains("alice shares")
        })?;
        for _ in 0..steps {
            self.step()?;
        }
        for name in Vec::from_iter(self.stopped.keys().copied()) {
            self.kill_or_start(name)?;
        }
        // `share` learns of some changes from the server's statistics. Before PostgreSQL 15, an
        // idle session does not report its last ones until it ends.
        self.site.source = Session::open(&self.site.rig.alice, "alice");
        self.confirm_new_columns()?;
        self.site.start_apply("replay");
        self.site.start_apply("fill");
        verdict::compare(self.site)
    }

    fn step(&mut self) -> Result<(), Failure> {
        let (generator, source) = (&mut self.generator, &self.site.source);
        let (kind, statement) = match generator.rng.random_range(0..20) {
            0..=1 => {
                let name = *generator.pick(&["share", "bob"]);
                return self.kill_or_start(name);
            }
            2 => {
                self.add_view();
                return Ok(());
            }
            3 if !self.stopped.contains_key("share") && generator.rng.random() => {
                return self.confirm_new_columns();
            }
            3..=4 => {
                // Some steps must be separated by a poll of the catalog, which is each second.
                let seconds = generator.rng.random_range(0.1..1.2);
                ("pauses", format!("SELECT pg_sleep({seconds:.2})"))
            }
            5..=11 => ("migrations", generator.statement(source, true)),
            12 => {
                let [a, b, c] = [false, true, false].map(|it| generator.statement(source, it));
                let end = generator.pick(&["COMMIT", "COMMIT", "ROLLBACK"]);
                ("mixed transactions", format!("BEGIN; {a}; {b}; {c}; {end}"))
            }
            _ => ("row changes", generator.statement(source, false)),
        };
        self.execute(kind, &statement);
        Ok(())
    }

    /// Starts `name` if it is stopped. Otherwise kills it, and perhaps starts it again at once.
    fn kill_or_start(&mut self, name: &'static str) -> Result<(), Failure> {
        if let Some(arguments) = self.stopped.remove(name) {
            self.record.transcript.push(format!("-- start {name}"));
            let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
            self.site.rig.start(name, &arguments);
            return Ok(());
        }
        // A restart would hide that a program has ended by itself.
        verdict::check_running(self.site)?;
        self.record.add("kills", format!("-- kill {name}"));
        self.stopped.insert(name, self.site.rig.kill(name));
        // The next start overwrites the log.
        let said = self.site.rig.log(name);
        let lines = said.lines().map(|line| format!("--   {line}"));
        self.record.transcript.extend(lines);
        if self.generator.rng.random() {
            self.kill_or_start(name)?;
        }
        Ok(())
    }

    /// Lets `share` publish the tables and columns that it has held back.
    fn confirm_new_columns(&mut self) -> Result<(), Failure> {
        // The restart would hide that a program has ended by itself.
        verdict::check_running(self.site)?;
        self.record.add("confirmations", "-- confirm".into());
        self.site.rig.confirm_all();
        Ok(())
    }

    fn execute(&mut self, kind: &'static str, statement: &str) {
        match self.site.source.try_run(statement) {
            Ok(_) => self.record.add(kind, format!("{statement};")),
            // The part before a COMMIT may have taken effect.
            Err(_) => self.record.add("rejected", format!("/* {statement} */")),
        }
    }

    /// Creates a view on all columns of a copy, if that copy exists.
    fn add_view(&mut self) {
        let table = self.generator.pick(&TABLES);
        let create = format!("CREATE VIEW view_{table} AS TABLE alice.{table}");
        if self.site.copies[0].try_run(&create).is_ok() {
            let line = format!("-- at bob's: {create}");
            self.record.add("views on copies", line);
        }
    }
}
