//! The oracles of copies and of progress: each job catches up, or reports that it cannot.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consortium_client::confidential::PRIVATE;

use super::World;
use super::ledger::{APP, POLL_PAUSE, archive};
use crate::Result;
use crate::findings::{Fact, Symptom};
use crate::machines::Patience;
use crate::markers::Marker;
use crate::model::{Content, Origin, Place, View};
use crate::plan::{Company, Program};

/// A delivery pauses for up to a minute between attempts, and other jobs for less.
pub(super) const CATCH_UP_TIME: Duration = Duration::from_secs(75);
/// A follower pauses for only a few seconds, and a simulated one is never short of processor time.
const FOLLOWER_TIME: Duration = Duration::from_secs(15);
/// The manual promises a warning about a job that has been unable to work for two minutes.
const WARNING_TIME: Duration = Duration::from_secs(150);
/// The manual says that an archive job looks for missing objects of books every five minutes.
const BOOK_CHECK_TIME: Duration = Duration::from_mins(5);
/// Polls that run a command are costly.
const COMMAND_PAUSE: Duration = Duration::from_secs(2);

pub(super) type Records = BTreeMap<String, View>;

/// One way in which a copy differs from the ledger.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    Lacks(Marker),
    Keeps(Marker),
    Other { key: String, detail: String },
}

impl World {
    /// Compares the company's copies with its direct reads, which are from the block at `height`.
    pub(super) async fn check_copies(
        &mut self,
        company: Company,
        records: &Records,
        height: u64,
    ) -> Result<()> {
        for program in self.office(company).installed.clone() {
            if !self.office(company).is_current(program) {
                continue;
            }

            if self.is_stalled(company, program) {
                if !self
                    .differences(company, program, records, height)
                    .await?
                    .is_empty()
                {
                    self.require_warning(company, program, records).await?;
                }
                self.resume(company, program).await?;
            }

            let pause = if program == Program::Archive {
                COMMAND_PAUSE
            } else {
                POLL_PAUSE
            };
            let limit = if program == Program::Follower && !self.settings.is_real {
                FOLLOWER_TIME
            } else {
                CATCH_UP_TIME
            };
            let patience = Patience::new(limit, pause);
            let mut differences = self.differences(company, program, records, height).await?;
            while !differences.is_empty() && patience.pause().await {
                differences = self.differences(company, program, records, height).await?;
            }

            if program == Program::Desk && differences.is_empty() {
                self.check_hidden_fields(company, records).await?;
                self.check_bills_at_desk(company).await?;
            }
            for difference in differences {
                self.report_difference(company, program, &difference);
                self.office(company).reported.insert((program, difference));
            }
        }
        Ok(())
    }

    fn report_difference(&mut self, company: Company, program: Program, difference: &Difference) {
        let copy = format!("{company}'s {program}");
        match difference {
            Difference::Lacks(marker) => {
                self.model
                    .report_value(Symptom::CopyLacks, *marker, &format!("is not in {copy}"))
            }
            Difference::Keeps(marker) => self.model.report_value(
                Symptom::CopyDiffers,
                *marker,
                &format!("is still in {copy}"),
            ),
            Difference::Other { key, detail } => {
                let symptom = if program == Program::Archive {
                    Symptom::SilentStall
                } else {
                    Symptom::CopyDiffers
                };
                self.model.report(
                    symptom,
                    key,
                    &Origin::default(),
                    &format!("{copy}: {detail}"),
                );
            }
        }

        if let Some(finding) = self.model.findings.last_mut() {
            finding.facts.insert(Fact::Copy(program));
        }
    }

    fn is_stalled(&self, company: Company, program: Program) -> bool {
        let office = &self.offices[&company];
        (program == Program::Delivery && office.webhook.inbox().is_down)
            || (program == Program::Apply && office.database().is_stalled())
    }

    async fn resume(&mut self, company: Company, program: Program) -> Result<()> {
        let office = self.office(company);
        match &mut office.database {
            Some(database) if program == Program::Apply => database.resume().await?,
            _ => office.webhook.inbox().is_down = false,
        }
        Ok(())
    }

    async fn require_warning(
        &mut self,
        company: Company,
        program: Program,
        records: &Records,
    ) -> Result<()> {
        let patience = Patience::new(WARNING_TIME, COMMAND_PAUSE);
        while patience.pause().await {
            if self.has_warning(company, program).await?
                || self
                    .differences(company, program, records, 0)
                    .await?
                    .is_empty()
            {
                return Ok(());
            }
        }

        let detail = format!("it is blocked, but {company}'s member does not warn");
        self.model.report(
            Symptom::SilentStall,
            program.word(),
            &Origin::default(),
            &detail,
        );
        Ok(())
    }

    pub(super) async fn has_warning(&self, company: Company, program: Program) -> Result<bool> {
        let line = format!("status --check --dir {}", self.ledger.member_dir(company));
        let status = self.ledger.run_locally(company, &line).await?.json();

        let command = if program == Program::Delivery {
            "deliver"
        } else {
            program.word()
        };
        let mut findings = status["health"]["findings"]
            .as_array()
            .into_iter()
            .flatten();
        Ok(findings.any(|finding| {
            finding["kind"] == "job" && finding["summary"].to_string().contains(command)
        }))
    }

    /// Returns the present differences, apart from those that have been reported before.
    async fn differences(
        &mut self,
        company: Company,
        program: Program,
        records: &Records,
        height: u64,
    ) -> Result<Vec<Difference>> {
        let office = &self.offices[&company];
        let records = &self.readable_by_programs(company, records);
        let mut differences = Vec::new();
        match program {
            Program::Member | Program::Application | Program::Share => {}
            Program::Archive => differences.extend(self.check_archive(company, height).await?),
            Program::Follower => {
                for prefix in &office.followed {
                    differences.extend(compare(
                        prefix,
                        records,
                        &office.follower_disk.saved().records,
                    ));
                }
            }
            Program::Desk => {
                for (space, prefix) in self.model.rulebook.prefixes() {
                    differences.extend(compare(
                        &prefix,
                        records,
                        &office.desk().list(space, &prefix).await?,
                    ));

                    // The rulebook is a part of the copy, and decides which fields a token sees.
                    let declared = BTreeSet::from_iter(self.model.rulebook.fields(space));
                    if let Some(fields) = office.desk().fields(space).await?
                        && fields != declared
                    {
                        differences.push(Difference::Other {
                            key: prefix,
                            detail: format!("it declares {fields:?} instead of {declared:?}"),
                        });
                    }
                }
            }
            Program::Apply => {
                for prefix in self.model.rulebook.prefixes().into_values() {
                    differences.extend(compare(
                        &prefix,
                        records,
                        &self.table(company, &prefix).await?,
                    ));
                }
            }
            Program::Delivery => {
                let delivered = office.webhook.inbox().markers.clone();
                for &marker in &delivered {
                    self.model
                        .check_place(Place::Kept(company), "a delivery", marker);
                }
                for &marker in office.seen.difference(&delivered) {
                    if self.model.is_lasting(marker) {
                        differences.push(Difference::Lacks(marker));
                    }
                }
            }
        }

        differences.retain(|difference| !office.reported.contains(&(program, difference.clone())));
        Ok(differences)
    }

    /// Returns `records` without the confidential ones while the company's programs have a new key.
    /// Only the owner can give that key the secrets, which it does when it accepts the key.
    fn readable_by_programs(&self, company: Company, records: &Records) -> Records {
        let mut readable = records.clone();
        let unaccepted = &self.offices[&Company::Alice].unaccepted;
        if unaccepted.contains_key(&format!("{company}/{APP}")) {
            readable.retain(|key, _| !key.starts_with(PRIVATE));
        }
        readable
    }

    async fn check_archive(&self, company: Company, height: u64) -> Result<Option<Difference>> {
        let line = format!(
            "verify --partial --genesis {} --archive {}",
            self.ledger.genesis_file(),
            archive(company)
        );
        let mut verified = self.ledger.run_locally(company, &line).await?;
        let archived = verified.json()["height"].as_u64();
        let has_all_blocks = archived >= Some(height);

        // The job notices missing blocks at once, but a missing book only at its next check.
        let was_rolled_back = self.model.has_happened("", Fact::ArchiveRolledBack);
        if has_all_blocks && verified.code != 0 && was_rolled_back {
            let patience = Patience::new(BOOK_CHECK_TIME, BOOK_CHECK_TIME / 10);
            while verified.code != 0 && patience.pause().await {
                verified = self.ledger.run_locally(company, &line).await?;
            }
        }

        let is_complete = verified.code == 0 && has_all_blocks;
        if is_complete || self.has_warning(company, Program::Archive).await? {
            return Ok(None);
        }

        let detail = format!(
            "it ends at {archived:?} instead of {height}. {}",
            verified.error()
        );
        Ok(Some(Difference::Other {
            key: archive(company),
            detail,
        }))
    }

    async fn table(&self, company: Company, prefix: &str) -> Result<Records> {
        let client = &self.offices[&company].database().client;
        let tables = "select format('select key, value::text from ledger.%I', name) \
                      from ledger.spaces where prefix = $1";

        let mut records = Records::new();
        for table in client.query(tables, &[&prefix]).await? {
            // `apply` may have locked the table to change it.
            for row in client
                .query(table.get::<_, &str>(0), &[])
                .await
                .unwrap_or_default()
            {
                let object = row
                    .get::<_, Option<&str>>(1)
                    .map(serde_json::from_str)
                    .transpose()?;
                let content = object.as_ref().map(Content::of);
                records.insert(row.get(0), content.map_or(View::Hidden, View::Present));
            }
        }
        Ok(records)
    }
}

fn compare(prefix: &str, records: &Records, copy: &Records) -> Vec<Difference> {
    let mut differences = Vec::new();
    for (key, direct) in records {
        // Without the book, there is no direct read to compare with.
        if !key.starts_with(prefix) || *direct == View::Closed {
            continue;
        }

        let copied = copy.get(key).unwrap_or(&View::Absent);
        differences.extend(
            (&direct.markers() - &copied.markers())
                .into_iter()
                .map(Difference::Lacks),
        );
        differences.extend(
            (&copied.markers() - &direct.markers())
                .into_iter()
                .map(Difference::Keeps),
        );
        if direct.parties() != copied.parties() {
            let detail = format!("it has {copied:?} instead of {direct:?}");
            differences.push(Difference::Other {
                key: key.clone(),
                detail,
            });
        }
    }
    differences
}
