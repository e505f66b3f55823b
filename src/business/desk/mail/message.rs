//! Writes a message as plain text. No header has any text from the ledger.

use consortium_client::is_invisible;
use consortium_crypto::{Digest, sha256};
use consortium_rulebook::Space;
use consortium_sheets::{Notation, Zone};
use lettre::Message;
use lettre::message::SinglePart;
use lettre::message::header::{HeaderName, HeaderValue};

use super::schedule::Notices;
use super::settings::MailConfig;
use crate::api::{Ended, Ending, Inbox, InboxItem, Subject};
use crate::spaces::ActiveRulebook;
use crate::store::random;

/// The most items under one heading. Further ones are only counted.
const LINES_MAX: usize = 25;
const TEXT_CHARS_MAX: usize = 120;

pub(super) struct Letter<'a> {
    pub(super) config: &'a MailConfig,
    pub(super) origin: &'a str,
    pub(super) rulebook: &'a ActiveRulebook,
    pub(super) inbox: &'a Inbox,
    pub(super) notices: &'a Notices,
}

impl Letter<'_> {
    pub(super) fn message(&self, address: &str) -> Result<Message, String> {
        let mut due = Vec::new();
        let mut new = Vec::new();
        for item in &self.inbox.items {
            match self.notices.get(&item.id) {
                Some(_) if item.is_private && !self.config.private_values => {}
                Some(Some(_)) => due.push(self.item_line(item)),
                Some(None) => new.push(self.item_line(item)),
                None => {}
            }
        }
        let mut ended = Vec::from_iter(&self.inbox.ended);
        ended.retain(|ended| self.notices.contains_key(&notice_id(ended)));
        let ended = Vec::from_iter(ended.into_iter().map(|ended| self.ended_line(ended)));

        let due_count = self.notices.values().flatten().count();
        let new_count = self.notices.len() - due_count - ended.len();
        let subject = match (due_count, new_count) {
            (0, 0) => "Your proposal has ended",
            (0, _) => "Work waits at your desk",
            (_, _) => "Work is due at your desk",
        };
        let body = format!(
            "{}{}{}Open your inbox, where you can also change or stop these messages:\n{}/\n",
            section("Due", due_count, due),
            section("New", new_count, new),
            section("Ended", ended.len(), ended),
            self.origin
        );

        let from = &self.config.from;
        let id = format!("<{}@{}>", hex::encode(random::<16>()), from.email.domain());
        // This prevents out-of-office replies (RFC 3834).
        let automatic = HeaderName::new_from_ascii_str("Auto-Submitted");
        Message::builder()
            .from(from.clone())
            .to(self.config.recipient(address)?.into())
            .subject(subject)
            .message_id(Some(id))
            .raw_header(HeaderValue::new(automatic, "auto-generated".into()))
            .singlepart(SinglePart::plain(body))
            .map_err(|error| error.to_string())
    }

    fn item_line(&self, item: &InboxItem) -> String {
        let mut parts = self.describe(Some(&item.title), &item.subject);
        if let Some(date) = &item.due_date {
            let day = self.notation().day(date);
            parts.push(format!("due {day} ({})", self.zone()));
        } else if let Some(time) = &item.due {
            parts.push(format!("due {}", self.time(time)));
        }
        joined(&parts)
    }

    fn ended_line(&self, ended: &Ended) -> String {
        let mut parts = vec!["A proposal that only the desk shows".to_owned()];
        if self.config.private_values || !ended.is_private {
            parts = self.describe(ended.title.as_deref(), &ended.subject);
        }

        // A message names no person, because an erasure does not reach it.
        let mut outcome = ended.ending.name().to_owned();
        if let Some(signer) = &ended.closed_by
            && ended.ending != Ending::Executed
        {
            let company = signer.name.split('/').next().unwrap_or_default();
            outcome += &format!(" by {}", self.label_of(company));
        }
        parts.push(format!("{outcome} on {}", self.time(&ended.ended)));
        joined(&parts)
    }

    fn describe(&self, title: Option<&str>, subject: &Subject) -> Vec<String> {
        let mut parts = Vec::from_iter(title.map(|title| format!("\"{title}\"")));
        let space = subject
            .space
            .as_ref()
            .and_then(|name| self.rulebook.named(name));
        let mut record = Vec::from_iter(space.map(Space::title));
        record.retain(|name| Some(name.as_str()) != title);
        record.extend(subject.key.clone());
        parts.push(record.join(" "));
        if subject.more_records > 0 {
            parts.push(format!("{} more", subject.more_records));
        }

        for party in &subject.parties {
            parts.push(format!("with {}", self.label_of(party)));
        }
        if let Some(amount) = &subject.amount
            && (self.config.private_values || !amount.is_private)
            && let Some(field) = space.and_then(|space| space.field(space.amount.as_ref()?))
        {
            parts.push(self.notation().show(field, &amount.value));
        }
        parts
    }

    fn label_of(&self, company: &str) -> String {
        let rulebook = self.rulebook.parsed.as_ref();
        let label = rulebook.and_then(|rulebook| rulebook.labels().get(company));
        label.map_or(company, String::as_str).to_owned()
    }

    fn time(&self, written: &str) -> String {
        format!("{} ({})", self.notation().time(written), self.zone())
    }

    /// The desk does not know where a reader is, so times are in the rulebook's zone.
    fn zone(&self) -> Zone {
        self.rulebook
            .parsed
            .as_ref()
            .map(Zone::of)
            .unwrap_or_default()
    }

    fn notation(&self) -> Notation {
        Notation::new(None, self.zone(), self.rulebook.parsed.as_ref())
    }
}

/// The end of a proposal is news even to somebody who was asked to approve it.
pub(super) fn notice_id(ended: &Ended) -> Digest {
    sha256(&[b"ended\0", ended.id.as_bytes()])
}

/// `count` includes the items that have no line.
fn section(heading: &str, count: usize, mut lines: Vec<String>) -> String {
    if count == 0 {
        return String::new();
    }

    lines.truncate(LINES_MAX);
    match count.saturating_sub(lines.len()) {
        0 => {}
        1 => lines.push("1 item that only the desk shows".into()),
        count => lines.push(format!("{count} items that only the desk shows")),
    }
    format!("{heading}:\n- {}\n\n", lines.join("\n- "))
}

fn joined(parts: &[String]) -> String {
    let parts = parts.iter().filter(|part| !part.is_empty());
    Vec::from_iter(parts.map(|part| inert(part.trim()))).join(", ")
}

/// Returns a partner's text as one short line, in which a mail program finds no link.
fn inert(text: &str) -> String {
    let mut line = String::new();
    for (count, (index, letter)) in text.char_indices().enumerate() {
        if count == TEXT_CHARS_MAX {
            return line + "…";
        }
        match letter {
            '.' if text[index + 1..].starts_with(char::is_alphabetic) => line.push_str("[.]"),
            _ if is_invisible(letter) => line.push(' '),
            _ if text[index..].starts_with("://") => line.push_str("[:]"),
            _ => line.push(letter),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partners_text_adds_no_line_and_no_link() {
        for (text, expected) in [
            ("Größe <b>1.50</b>.", "Größe <b>1.50</b>."),
            ("a\r\n.\r\nBcc: b\u{2028}\u{202e}c", "a  .  Bcc: b  c"),
            ("https://www.a.example", "https[:]//www[.]a[.]example"),
        ] {
            assert_eq!(inert(text), expected);
        }
        assert_eq!(inert(&"ä".repeat(121)), "ä".repeat(120) + "…");
    }
}
