//! The oracle of current reads: during an outage, a read has the newest write or is refused.
//!
//! One company misses a write, and then reads through every interface while its member or its desk
//! is behind. Other steps need all members, so an outage ends within its step. Afterwards every
//! read must succeed again, which also shows that its earlier refusals were not mistyped requests.

use std::time::Duration;

use consortium_client::entries::{Error, Listing};
use consortium_client::{Members, TrustRoot};
use futures_util::future::try_join_all;

use super::copies::CATCH_UP_TIME;
use super::ledger::{POLL_PAUSE, START_TIME_MAX};
use super::observer::object_of;
use super::{Outcome, World};
use crate::Result;
use crate::findings::Symptom;
use crate::machines::Patience;
use crate::machines::process::Output;
use crate::markers::{self, Marker};
use crate::model::invoices::{BUYER, INVOICES, Invoice};
use crate::model::{Origin, Write};
use crate::plan::{Company, Field, Outage, Program, Space, Step, Via};

/// The time limit of each read. A refusal takes no longer.
const READ_TIME_MAX: Duration = Duration::from_secs(3);
/// The pause between the two rounds of reads, in which a program that guesses by time would give up
/// waiting for the others.
const OUTAGE_TIME: Duration = Duration::from_secs(15);
/// A new desk has listed its spaces within this time.
const LOADING_TIME: Duration = Duration::from_secs(1);
/// The first reads must reach a new member before it has caught up.
const START_PAUSE: Duration = Duration::from_millis(1);

/// A write that every current answer shows.
pub(super) struct News {
    space: &'static str,
    prefix: String,
    /// The key without the prefix.
    name: String,
    /// The new value of a public field.
    note: Marker,
    /// The account whose total includes the record, and that total, if the buyer can know it.
    owed: Option<(String, u64)>,
}

/// One way to read the record.
#[derive(Clone, Debug)]
enum Read {
    LibraryRecord,
    LibraryList,
    LibraryHistory,
    LibraryTotal {
        account: String,
    },
    /// A command that asks only the company's own member.
    OwnCommand(String),
    /// A command that asks all members.
    Command(String),
    Member {
        path: String,
    },
    Desk {
        path: String,
    },
}

/// A read, and the text that a current answer contains.
type Question = (Read, String);

impl News {
    /// Returns `None` unless `write` has a note that every company can read.
    pub(super) fn of(write: &Write) -> Option<Self> {
        let space = write.record.space;
        if write.slip.is_some() || !matches!(space, Space::Packs | Space::Stock) {
            return None;
        }

        let name = write.record.number.word();
        let note = write.fields.get(Field::Note.word())?.to_string();
        Some(Self {
            space: space.word(),
            prefix: write.key.strip_suffix(name)?.into(),
            name: name.into(),
            note: markers::find(note).pop_first()?,
            owed: None,
        })
    }

    pub(super) fn of_invoice(invoice: &Invoice, owed: Option<u64>) -> Self {
        Self {
            space: "invoices",
            prefix: INVOICES.into(),
            name: invoice.name(),
            note: invoice.note,
            owed: owed.map(|owed| (format!("accounts/{}", invoice.seller), owed)),
        }
    }

    fn key(&self) -> String {
        format!("{}{}", self.prefix, self.name)
    }

    fn questions(&self, company: Company) -> Vec<Question> {
        let Self { space, name, .. } = self;
        let key = self.key();
        let member = |path| Read::Member { path };
        let desk = |path| Read::Desk { path };

        // The company may not read all fields, which `--partial` accepts. It accepts no old answer.
        let reads = [
            Read::LibraryRecord,
            Read::LibraryList,
            Read::LibraryHistory,
            Read::OwnCommand(format!("get {key} --partial")),
            Read::OwnCommand(format!("history {key} --partial")),
            Read::Command(format!("list {key} --partial")),
            member(format!("/v1/kv?key={key}")),
            member(format!("/v1/list?prefix={key}")),
            member(format!("/v1/history?key={key}")),
            desk(format!("/v1/spaces/{space}/records")),
            desk(format!("/v1/spaces/{space}/history?key={name}")),
        ];
        let mut questions = Vec::from(reads.map(|read| (read, self.note.to_string())));

        if company == BUYER && self.prefix == INVOICES {
            questions.push((desk("/v1/inbox".into()), format!("\"{name}\"")));
        }
        if let (BUYER, Some((account, owed))) = (company, self.owed.clone()) {
            let line = format!("get {account} --totals");
            for read in [Read::LibraryTotal { account }, Read::OwnCommand(line)] {
                questions.push((read, format!("\"{owed}\"")));
            }
        }
        questions
    }
}

impl Step {
    /// Returns the company that misses the write during an outage.
    fn reader(&self) -> Company {
        self.arguments.with.unwrap_or(Company::Dave)
    }
}

impl World {
    /// Makes the step's reader miss the next write, if the step has an outage.
    pub(super) async fn begin_outage(&mut self, step: &Step) -> Result<()> {
        let Some(outage) = step.arguments.outage else {
            return Ok(());
        };
        self.prepare(step.reader(), Via::Desk).await?;
        tokio::time::sleep(LOADING_TIME).await;

        self.ledger.proxy.hold_events(true);
        if outage != Outage::Lag {
            self.ledger.kill_member(step.reader());
        }
        Ok(())
    }

    /// Lets the step's reader look for the `news` of a write that had this `outcome`, and then
    /// restores all members and streams.
    pub(super) async fn end_outage(
        &mut self,
        step: &Step,
        outcome: &Outcome,
        news: Option<News>,
    ) -> Result<()> {
        let Some(outage) = step.arguments.outage else {
            return Ok(());
        };
        let reader = step.reader();

        let mut stopped = Vec::new();
        if outage == Outage::NoQuorum {
            stopped.extend(Company::ALL.iter().filter(|other| **other != reader));
        }
        for &company in &stopped {
            self.ledger.kill_member(company);
        }
        if outage != Outage::Lag {
            self.ledger.launch_member(reader)?;
            self.until_listening(reader).await?;
        }

        let news = if *outcome == Outcome::Done {
            news
        } else {
            None
        };
        if let Some(news) = &news {
            self.read_everywhere(reader, news).await?;
            if outage == Outage::Restart {
                self.start(reader, Program::Desk).await?;
            } else {
                tokio::time::sleep(OUTAGE_TIME).await;
            }
            self.read_everywhere(reader, news).await?;
        }

        self.ledger.proxy.hold_events(false);
        self.ledger.start_members(&stopped).await?;
        if let Some(news) = &news {
            self.require_answers(reader, news).await?;
        }
        Ok(())
    }

    async fn until_listening(&self, company: Company) -> Result<()> {
        let api = self.ledger.apis()?.remove(company as usize);
        let patience = Patience::new(START_TIME_MAX, START_PAUSE);
        while api.status(READ_TIME_MAX).await.is_err() {
            if !patience.pause().await {
                return Err(format!("the member of {company} does not start").into());
            }
        }
        Ok(())
    }

    async fn require_answers(&mut self, company: Company, news: &News) -> Result<()> {
        let patience = Patience::new(CATCH_UP_TIME, POLL_PAUSE);
        let mut refused = news.questions(company);
        while !refused.is_empty() && patience.pause().await {
            refused = self.ask_all(company, news, refused).await?;
        }

        if !refused.is_empty() {
            let detail = format!("{company} is still refused after an outage: {refused:?}");
            self.model
                .report(Symptom::Stuck, &news.key(), &Origin::default(), &detail);
        }
        Ok(())
    }

    async fn read_everywhere(&mut self, company: Company, news: &News) -> Result<()> {
        self.ask_all(company, news, news.questions(company)).await?;
        Ok(())
    }

    /// Asks all `questions` at once, judges the answers, and returns the refused questions.
    async fn ask_all(
        &mut self,
        company: Company,
        news: &News,
        questions: Vec<Question>,
    ) -> Result<Vec<Question>> {
        let key = news.key();
        let asked = questions
            .iter()
            .map(|(read, _)| self.ask(company, &key, read));
        let answers = try_join_all(asked).await?;

        let mut refused = Vec::new();
        let mut old = Vec::new();
        for ((read, expected), answer) in questions.into_iter().zip(answers) {
            match answer {
                Some(answer) if answer.contains(&expected) => {}
                Some(answer) => old.push(format!("{read:?} lacks {expected} in {}", answer.trim())),
                None => refused.push((read, expected)),
            }
        }

        if !old.is_empty() {
            let detail = format!("{company} gets old answers.\n{}", old.join("\n"));
            self.model
                .report(Symptom::OldAnswer, &key, &Origin::default(), &detail);
        }
        Ok(refused)
    }

    /// Returns the answer as text, or `None` if the read is refused.
    async fn ask(&self, company: Company, key: &str, read: &Read) -> Result<Option<String>> {
        let options = format!("--as {company} --timeout {}", READ_TIME_MAX.as_secs());
        let own_member = Members::new(
            [self.ledger.apis()?.remove(company as usize)],
            READ_TIME_MAX,
        );
        let entries = own_member.entries(&TrustRoot::of(&self.ledger.genesis)?);
        let entries = entries.read_as(self.ledger.identity(company)?);

        Ok(match read {
            Read::LibraryRecord => {
                let entry = entries.read(key).await.ok();
                entry.map(|entry| format!("{:?}", object_of(&entry)))
            }
            Read::LibraryList => text_of(entries.list(key).await).await.ok(),
            Read::LibraryHistory => text_of(entries.history(key).await).await.ok(),
            Read::LibraryTotal { account } => {
                let totals = entries.totals(account).await.ok();
                totals.map(|totals| format!("{totals:?}"))
            }
            Read::OwnCommand(line) => {
                let line = format!("{line} --dir {} {options}", self.ledger.member_dir(company));
                answer_of_command(self.ledger.run_locally(company, &line).await?)
            }
            Read::Command(line) => answer_of_command(
                self.ledger
                    .run(company, &format!("{line} {options}"))
                    .await?,
            ),
            Read::Member { path } => {
                let http = consortium_testing::http();
                let url = format!("{}{path}", self.ledger.urls[company as usize]);
                let response = http.get(url).send().await?;
                answer_of_request(response.status().as_u16(), response.text().await?)
            }
            Read::Desk { path } => {
                let (status, text) = self.offices[&company].desk().fetch(path).await?;
                answer_of_request(status, text)
            }
        })
    }
}

async fn text_of(listing: Result<Listing, Error>) -> Result<String, Error> {
    let mut listing = listing?;
    let mut text = String::new();
    while let Some(entry) = listing.next().await? {
        text += &format!("{:?} ", object_of(&entry));
    }
    Ok(text)
}

/// That a key does not exist is an answer too.
fn answer_of_command(output: Output) -> Option<String> {
    (output.code == 0 || output.has_error("absent")).then_some(output.stdout)
}

fn answer_of_request(status: u16, text: String) -> Option<String> {
    matches!(status, 200 | 404).then_some(text)
}
