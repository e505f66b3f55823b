//! Tells people by email what waits in their inboxes, and how their proposals have ended.
//!
//! There is no queue. Each round compares a person's inbox, under their present rights, with what
//! the mail server has accepted for them. An outage therefore loses nothing, and what follows it is
//! not out of date. A crash just after the server has accepted a message repeats that message.

mod message;
mod oauth;
mod schedule;
pub(crate) mod settings;
mod smtp;
mod subscriptions;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use consortium_crypto::sha256;
use lettre::Message;
use tokio::time::{Instant, sleep, timeout};

use self::message::{Letter, notice_id};
use self::schedule::{History, Waiting};
use self::settings::Subscription;
use self::smtp::{RESPONSE_TIME_MAX, Refusal, Server};
use crate::access::files::SUBSCRIPTIONS;
use crate::api::Inbox;
use crate::desk::Desk;
use crate::health::Health;
use crate::problem::{Code, Problem};
use crate::store::{CENTURY, Shelf, now_s};

const PAUSE_MIN: Duration = Duration::from_secs(5);
/// This is also how often an unused server is checked.
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// A pause is this many times as long as reading the inboxes took, to limit the load on the desk.
const PAUSE_FACTOR: u32 = 10;

struct Mailer<'a> {
    desk: &'a Arc<Desk>,
    health: &'a Health,
    origin: &'a str,
    server: Server<'a>,
    /// When the server was last reached, unless it has failed since.
    reached_at: Option<Instant>,
    /// Whether a round has just succeeded, so that little can have happened unseen.
    is_watching: bool,
    /// The time that this round has spent on inboxes, as opposed to waiting for the server.
    reading_time: Duration,
}

pub(crate) async fn keep_sending(desk: &Arc<Desk>, health: &Health, origin: &str) -> ! {
    let Some(config) = &desk.config.mail else {
        std::future::pending::<!>().await
    };
    let mut mailer = Mailer {
        desk,
        health,
        origin,
        server: Server::new(config),
        reached_at: None,
        is_watching: false,
        reading_time: Duration::ZERO,
    };

    let mut pause = Duration::ZERO;
    loop {
        mailer.reading_time = Duration::ZERO;
        let outcome = Box::pin(mailer.round()).await;
        health.readings().is_mail_failing = outcome.is_err();
        mailer.is_watching = outcome.is_ok();

        pause = match outcome {
            Ok(()) => mailer.reading_time * PAUSE_FACTOR,
            Err(problem) => {
                tracing::warn!(reason = problem.message, "cannot send email");
                pause * 2
            }
        };
        pause = pause.clamp(PAUSE_MIN, PAUSE_MAX);
        sleep(pause).await;
    }
}

impl Mailer<'_> {
    async fn round(&mut self) -> Result<(), Problem> {
        let mut outcome = Ok(());
        if self
            .reached_at
            .is_none_or(|time| time.elapsed() > PAUSE_MAX)
        {
            match self.connect().await {
                Ok(connection) => connection.close().await,
                Err(problem) => outcome = Err(problem),
            }
        }

        // The inboxes are read even during an outage, because an item can leave and return.
        let mut refused = 0;
        for (_, subscription) in self.desk.files.all::<Subscription>(SUBSCRIPTIONS)? {
            match self.notify(&subscription).await {
                Ok(history) => refused += u64::from(history.refusal.is_some()),
                Err(problem) if problem.code == Code::NotCurrent => return Err(problem),
                Err(problem) => outcome = Err(problem),
            }
        }
        self.health.readings().mail_refused = refused;

        self.desk.remove_unused_histories().await?;
        outcome
    }

    async fn connect(&mut self) -> Result<smtp::Connection, Problem> {
        let connection = self.server.connect().await;
        self.reached_at = connection.is_ok().then(Instant::now);
        connection.map_err(|reason| Code::Unavailable.because(reason))
    }

    /// Reports a slow server at once, because the round may not end for a long time.
    async fn send(&self, connection: smtp::Connection, message: &Message) -> Result<(), Refusal> {
        let mut sending = pin!(self.server.send(connection, message));
        if let Ok(sent) = timeout(RESPONSE_TIME_MAX, &mut sending).await {
            return sent;
        }

        tracing::warn!("the mail server has not accepted a message within a minute");
        self.health.readings().is_mail_failing = true;
        sending.await
    }

    /// Sends the message that is due, and returns what the person has been told.
    async fn notify(&mut self, subscription: &Subscription) -> Result<History, Problem> {
        let desk = self.desk;
        let Subscription {
            identity,
            sign_outs,
            choice,
        } = subscription;
        let Some(caller) = desk.files.person(identity, *sign_outs, &desk.config)? else {
            return Ok(History::default());
        };
        // A message that cannot be recorded would be sent in every round.
        if desk.store.has_failed() {
            return Err(Code::Unavailable.because("the desk cannot write to its disk"));
        }

        let current = desk.current().await?;
        let start = Instant::now();
        let reader = caller.clone();
        let inbox = desk.on_thread(async move |desk| desk.inbox(&reader, current).await);
        let inbox = inbox.await?;
        self.reading_time += start.elapsed();
        let waiting = waiting_in(&inbox);

        let id = subscription.history_id();
        let saved: History = desk.store.get(Shelf::Mail, &id)?.unwrap_or_default();
        let mut history = saved.clone();
        let mut present = BTreeSet::from_iter(inbox.items.iter().map(|item| item.id));
        present.extend(waiting.iter().map(|item| item.id));
        let is_complete = inbox.items_left_out == 0 && inbox.problems.is_empty();
        history.retain(&present, is_complete);
        for item in &inbox.items {
            let written = item.since.as_deref().unwrap_or_default();
            history.note_write(item.id, written, self.is_watching && saved.was_complete);
        }
        if history != saved {
            desk.store.put(Shelf::Mail, &id, &history, CENTURY).await?;
        }

        if self.reached_at.is_some()
            && let Some(notices) = history.next(&waiting, choice, now_s())
        {
            let connection = self.connect().await?;
            desk.confirm(&caller)?;

            let letter = Letter {
                config: self.server.config,
                origin: self.origin,
                rulebook: &desk.mirror.rulebook(),
                inbox: &inbox,
                notices: &notices,
            };
            let sent = match letter.message(subscription.address()) {
                Ok(message) => match self.send(connection, &message).await {
                    Ok(()) => Ok(()),
                    Err(Refusal::Address(reason)) => Err(reason),
                    Err(Refusal::Server(reason)) => return Err(Code::Unavailable.because(reason)),
                },
                Err(reason) => Err(reason),
            };
            match &sent {
                Ok(()) => self.health.readings().mail_sent += 1,
                Err(reason) => tracing::warn!(identity.person, reason, "an email was refused"),
            }
            history.record(sent.map(|()| notices), now_s());
            desk.store.put(Shelf::Mail, &id, &history, CENTURY).await?;
        }
        Ok(history)
    }
}

fn waiting_in(inbox: &Inbox) -> Vec<Waiting> {
    let mut waiting = Vec::new();
    for item in inbox.items.iter().filter(|item| item.may_act) {
        waiting.push(Waiting {
            id: item.id,
            due_s: item.due_s,
        });
    }
    for task in &inbox.tasks {
        let id = sha256(&[task.title.as_bytes(), task.command.as_bytes()]);
        waiting.push(Waiting { id, due_s: None });
    }
    for ended in inbox.ended.iter().filter(|ended| ended.is_news) {
        let id = notice_id(ended);
        waiting.push(Waiting { id, due_s: None });
    }
    waiting
}
