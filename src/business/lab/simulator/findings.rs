//! The findings of the oracles. Each has a symptom, and the facts that an exception may refer to.

use std::collections::BTreeSet;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::plan::{Program, Slip, Space, Via};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Symptom {
    /// A private value was sent to a member as plain text.
    SentToMember,
    /// A private or forgettable value is in a block.
    Published,
    /// A private or forgettable value is in a log, or a private one is in a member's file.
    InFile,
    /// A company can decrypt a value of which no executed write has made it a reader.
    Decrypted,
    /// A desk shows a value to a caller from whom its field is hidden.
    HiddenFieldShown,
    /// An erased value can be read, or is still in a member's file.
    Returned,
    /// A reader does not get a value that the record should have.
    ValueLost,
    /// A reader gets a document's description, but not its file.
    FileLost,
    /// A read, list, history or proof has something that the model does not.
    WrongAnswer,
    /// A read during an outage succeeds, but lacks an acknowledged write.
    OldAnswer,
    /// A sum or an export succeeds, although it lacks a value.
    PartialAnswer,
    /// A party gets, or acts on, the values of a record that breaks a private rule.
    BreachUsed,
    /// A total or a computed field differs from the model's, or a total has passed its limit.
    WrongFigure,
    /// An import has written other lines than its file has, or has not waited for its partner.
    WrongImport,
    /// A reader or an auditor cannot check a private rule, although all its inputs exist.
    Uncheckable,
    /// A reader marks an honest write as a breach.
    FalseBreach,
    FixedFieldChanged,
    /// A prefix without any record was closed.
    EmptyClosing,
    /// A closing can take other records than those to which a company has consented.
    UnagreedClosing,
    /// A list or an export is different after a closing.
    ClosingChangedAnswer,
    /// A private field got a value without the signature of one of its readers.
    StrangerWrote,
    /// A space has changed without a rulebook, a key outside the rulebook has got a value, an
    /// unsafe rulebook was proposed, or a hostile step has harmed a record.
    Bypassed,
    /// Another company has acted for a partner, or a suspended partner has written.
    PartnerOverruled,
    /// A copy never gets a value that a direct read has.
    CopyLacks,
    /// A copy keeps something that a direct read does not have.
    CopyDiffers,
    ExecutedTwice,
    /// An agreement has executed although its record had changed since the proposal.
    LostUpdate,
    /// A request was acknowledged, but has had no effect.
    AcknowledgedInVain,
    /// A request has had its effect, but its sender was told that it failed.
    EffectDenied,
    /// A job does not catch up, and reports no problem.
    SilentStall,
    /// A step that has to be possible was refused.
    Stuck,
    /// A write was refused, although the model knows it to be valid.
    ValidRefused,
    /// A program has panicked or hangs, or a command that the simulator relies on has failed.
    Broken,
    /// A dry run and the command that followed it disagree.
    PreviewDiffers,
    /// A step does not have the outcome that its plan states.
    Unexpected,
    /// Two runs of one plan differ.
    ReplayDiffers,
}

impl Symptom {
    pub(crate) fn oracle(self) -> &'static str {
        match self {
            Self::SentToMember | Self::Published | Self::InFile | Self::Decrypted => "secrecy",
            Self::HiddenFieldShown => "hidden fields",
            Self::Returned => "erasure",
            Self::OldAnswer => "current reads",
            Self::PartialAnswer => "complete reads",
            Self::BreachUsed => "breaches",
            Self::ValidRefused => "valid writes",
            Self::WrongFigure => "figures",
            Self::WrongImport => "import",
            Self::Uncheckable => "disclosure",
            Self::ValueLost
            | Self::FileLost
            | Self::WrongAnswer
            | Self::FalseBreach
            | Self::FixedFieldChanged
            | Self::EmptyClosing
            | Self::StrangerWrote => "model",
            Self::PartnerOverruled => "partners",
            Self::Bypassed => "rulebook",
            Self::UnagreedClosing | Self::ClosingChangedAnswer => "closings",
            Self::CopyLacks | Self::CopyDiffers => "copies",
            Self::ExecutedTwice
            | Self::LostUpdate
            | Self::AcknowledgedInVain
            | Self::EffectDenied => "once",
            Self::SilentStall | Self::Stuck | Self::Broken => "progress",
            Self::PreviewDiffers => "preview",
            Self::Unexpected => "plan",
            Self::ReplayDiffers => "replay",
        }
    }
}

/// A circumstance of a write, or something that has happened since.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Fact {
    In(Space),
    Via(Via),
    Slip(Slip),
    /// The program whose copy differs.
    Copy(Program),
    /// The write is meant to follow an erasure.
    Rewrite,
    Put,
    Set,
    Delete,
    Forget,
    Attachment,
    Proposal,
    WrittenBack,
    Repeated,
    /// The write's program was killed before it had finished.
    Interrupted,
    /// The finding comes from the step in which a writer was killed after its transaction.
    JustKilled,
    /// The value is uploaded separately, so that it can be erased.
    Erasable,
    /// The writer's company had yet to accept a new identity key.
    UnacceptedIdentity,
    /// The record is secret, and the writer may have checked its fields against an older rulebook.
    MayBeUnchecked,
    /// Only a proposed rulebook declared the field.
    OnlyProposed,
    /// Only an earlier rulebook declared the field.
    Retired,

    /// The write named the company that can decrypt it.
    Named,

    /// Another write to the record has executed.
    Overwritten,
    /// A burst has written the record.
    Burst,
    /// The record's history is limited.
    HistoryLimited,
    Erased,

    Closing,
    RulebookChanged,
    /// A vote has removed data before format 7, which may have been that of other companies too.
    DataRemoved,
    /// A vote has ended a company's open agreements, and has left all records.
    AgreementsRemoved,
    KeyReplaced,
    IdentityReplaced,
    KeyAccepted,
    Restored,
    DaysPassed,
    DeskLost,
    ArchiveRolledBack,
}

pub(crate) type Facts = BTreeSet<Fact>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) symptom: Symptom,
    pub(crate) facts: Facts,
    pub(crate) detail: String,
}

impl Finding {
    pub(crate) fn new(symptom: Symptom, detail: impl ToString) -> Self {
        Self {
            symptom,
            facts: Facts::new(),
            detail: detail.to_string(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({:?}): {}",
            self.symptom.oracle(),
            self.symptom,
            self.detail.trim()
        )?;
        if !self.facts.is_empty() {
            write!(f, "\nfacts: {:?}", self.facts)?;
        }
        Ok(())
    }
}
