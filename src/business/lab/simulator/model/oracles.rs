//! Judges what the programs show and store: the oracles of secrecy, of erasure and of the model.
//!
//! An exception may let the plan continue after a finding, so each check then adjusts the model to
//! what it has seen. One fault therefore gives one finding.

use std::collections::{BTreeMap, BTreeSet};

use super::rulebook::Audience;
use super::{Content, Model, Origin, Parties, Presence};
use crate::findings::{Fact, Symptom};
use crate::markers::{self, Marker};
use crate::plan::Company;

/// Where bytes were found.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Place {
    Request,
    Block,
    Log,
    MemberFile,
    /// An interface has just given them to the company.
    Answer(Company),
    /// The company has got them at some earlier time, so they may have been erased since.
    Kept(Company),
}

/// What one reader gets for a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum View {
    Absent,
    /// The whole value is erased, missing or encrypted for others.
    Hidden,
    Closed,
    Present(Content),
}

impl View {
    pub(crate) fn markers(&self) -> BTreeSet<Marker> {
        match self {
            Self::Present(content) => content.fields.values().copied().collect(),
            Self::Absent | Self::Hidden | Self::Closed => BTreeSet::new(),
        }
    }

    pub(crate) fn parties(&self) -> Parties {
        match self {
            Self::Present(content) => content.parties,
            Self::Absent | Self::Hidden | Self::Closed => Parties::default(),
        }
    }
}

impl Model {
    /// Checks every marker in `bytes`.
    pub(crate) fn search(&mut self, place: Place, source: &str, bytes: impl AsRef<[u8]>) {
        for marker in markers::find(bytes) {
            self.check_place(place, source, marker);
        }
    }

    pub(crate) fn check_place(&mut self, place: Place, source: &str, marker: Marker) {
        let Some(value) = self.values.get_mut(marker.0) else {
            return;
        };
        let is_private = value.protection.audience != Audience::Everybody;
        let is_protected = is_private || value.protection.is_erasable;

        let symptom = match place {
            _ if value.presence == Presence::Leaked => return,
            Place::Request if is_private => Symptom::SentToMember,
            Place::Block if is_protected => Symptom::Published,
            Place::Log if is_protected => Symptom::InFile,
            Place::MemberFile if is_private => Symptom::InFile,
            Place::MemberFile | Place::Answer(_) if value.presence == Presence::Erased => {
                Symptom::Returned
            }
            Place::Answer(company) | Place::Kept(company)
                if !value.permitted.contains(&company) =>
            {
                value.permitted.insert(company);
                value.origin.facts.remove(&Fact::Named);
                if value.named.contains(&company) {
                    value.origin.facts.insert(Fact::Named);
                }
                Symptom::Decrypted
            }
            Place::Request
            | Place::Block
            | Place::Log
            | Place::MemberFile
            | Place::Answer(_)
            | Place::Kept(_) => return,
        };

        if matches!(symptom, Symptom::Published | Symptom::Returned) {
            value.presence = Presence::Leaked;
        }
        self.report_value(symptom, marker, &format!("is in {source} ({place:?})"));
    }

    /// Checks a current read.
    pub(crate) fn check_read(&mut self, company: Company, key: &str, view: &View) {
        let expected = self.content(key).cloned();
        self.check_version(company, key, view, expected.as_ref());
        if *view == View::Closed {
            return;
        }

        let seen = view.markers();
        for marker in expected.unwrap_or_default().fields.into_values() {
            let value = &mut self.values[marker.0];
            let is_due = value.presence == Presence::Stored && value.entitled.contains(&company);
            if is_due && !seen.contains(&marker) {
                value.presence = Presence::Doubtful;
                self.report_value(
                    Symptom::ValueLost,
                    marker,
                    &format!("is missing for {company}"),
                );
            }
        }
    }

    /// Reports that a reader gets no value, because it cannot check a private rule.
    pub(crate) fn report_unchecked(&mut self, key: &str, detail: &str) {
        self.report(Symptom::Uncheckable, key, &Origin::default(), detail);
    }

    pub(crate) fn check_history(
        &mut self,
        company: Company,
        key: &str,
        views: &BTreeMap<u64, View>,
    ) {
        let trimming = [Fact::HistoryLimited, Fact::DataRemoved, Fact::Closing];
        let expected = self.records[key].versions.clone();
        let may_be_trimmed = trimming.iter().any(|fact| self.has_happened(key, *fact));

        if !may_be_trimmed && !views.keys().eq(expected.keys()) {
            let detail = format!(
                "the history has {:?} instead of {:?}",
                views.keys(),
                expected.keys()
            );
            self.report(Symptom::WrongAnswer, key, &Origin::default(), &detail);
        }
        for (number, view) in views {
            self.check_version(
                company,
                key,
                view,
                expected.get(number).and_then(Option::as_ref),
            );
        }
    }

    /// Checks that `view` shows nothing but the `expected` content, and nothing forbidden.
    fn check_version(
        &mut self,
        company: Company,
        key: &str,
        view: &View,
        expected: Option<&Content>,
    ) {
        for marker in view.markers() {
            self.check_place(Place::Answer(company), "a read", marker);
        }

        let is_right = match (view, expected) {
            // Every member serves the book, unless its archive has lost it.
            (View::Closed, _) => self.has_happened(key, Fact::ArchiveRolledBack),
            (View::Hidden, _) | (View::Absent, None) => true,
            (View::Absent, Some(_)) | (View::Present(_), None) => false,
            (View::Present(seen), Some(expected)) => {
                let mut fields = seen.fields.iter();
                seen.parties == expected.parties
                    && fields.all(|(field, marker)| expected.fields.get(field) == Some(marker))
            }
        };
        if !is_right {
            let detail = format!("{company} reads {view:?} instead of {expected:?}");
            self.report(Symptom::WrongAnswer, key, &Origin::default(), &detail);
        }
    }
}
