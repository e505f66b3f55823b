//! Writes a message as plain text. No header has any text from the ledger.

use consortium_client::is_invisible;
use lettre::Message;
use lettre::message::SinglePart;
use lettre::message::header::{HeaderName, HeaderValue};

use super::schedule::Notices;
use super::settings::MailConfig;
use crate::api::InboxItem;
use crate::spaces::Book;
use crate::store::random;

/// The most items under one heading. Further ones are only counted.
const LINES_MAX: usize = 25;
const TEXT_CHARS_MAX: usize = 120;

pub(super) struct Letter<'a> {
    pub(super) config: &'a MailConfig,
    pub(super) origin: &'a str,
    pub(super) book: &'a Book,
    pub(super) items: &'a [InboxItem],
    pub(super) notices: &'a Notices,
}

impl Letter<'_> {
    pub(super) fn message(&self, address: &str) -> Result<Message, String> {
        let subject = if self.notices.values().any(Option::is_some) {
            "Work is due at your desk"
        } else {
            "Work waits at your desk"
        };
        let body = format!(
            "{}{}Open your inbox, where you can also change or stop these messages:\n{}/\n",
            self.section("Due", Option::is_some),
            self.section("New", Option::is_none),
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

    fn section(&self, heading: &str, is_listed: fn(&Option<i64>) -> bool) -> String {
        let count = self.notices.values().filter(|due| is_listed(due)).count();
        if count == 0 {
            return String::new();
        }

        let mut shown = Vec::from_iter(self.items);
        shown.retain(|item| self.notices.get(&item.id).is_some_and(is_listed));
        shown.retain(|item| self.config.private_values || !item.is_private);
        let mut lines = Vec::from_iter(shown.iter().take(LINES_MAX).map(|item| self.line(item)));
        match count.saturating_sub(lines.len()) {
            0 => {}
            1 => lines.push("1 item that only the desk shows".into()),
            count => lines.push(format!("{count} items that only the desk shows")),
        }
        format!("{heading}:\n- {}\n\n", lines.join("\n- "))
    }

    fn line(&self, item: &InboxItem) -> String {
        let mut parts = vec![format!("\"{}\"", item.title)];
        parts.extend(item.key.clone());
        for party in &item.parties {
            let rulebook = self.book.rulebook.as_ref();
            let label = rulebook.and_then(|rulebook| rulebook.labels().get(party));
            parts.push(format!("with {}", label.unwrap_or(party)));
        }
        if let Some(amount) = &item.amount
            && (self.config.private_values || !amount.is_private)
        {
            parts.push(format!(
                "{} {}",
                amount.value,
                amount.unit.as_deref().unwrap_or_default()
            ));
        }
        if let Some(date) = &item.due_date {
            parts.push(format!("due {date}"));
        } else if let Some(time) = &item.due {
            parts.push(format!("due {:.16} UTC", time.replace('T', " ")));
        }
        Vec::from_iter(parts.iter().map(|part| inert(part.trim()))).join(", ")
    }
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
