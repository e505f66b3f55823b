//! The vocabulary of plans.

use std::fmt;
use std::str::FromStr;

/// Declares an enum whose variants are read and printed as words.
macro_rules! words {
    ($(#[$doc:meta])* $name:ident { $($(#[$meta:meta])* $variant:ident = $word:literal,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize)]
        pub(crate) enum $name {
            $($(#[$meta])* $variant,)+
        }

        impl $name {
            pub(crate) const ALL: &[Self] = &[$(Self::$variant,)+];

            pub(crate) fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)+
                }
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.word())
            }
        }

        impl FromStr for $name {
            type Err = String;

            fn from_str(word: &str) -> Result<Self, String> {
                let found = Self::ALL.iter().find(|known| known.word() == word);
                let known = [$($word,)+];
                found.copied().ok_or_else(|| format!("{word:?} is not one of {}", known.join(", ")))
            }
        }
    };
}

words! {
    Company {
        /// Owns all spaces.
        Alice = "alice",
        Bob = "bob",
        Carol = "carol",
        Dave = "dave",
    }
}

words! {
    Space {
        /// Has a fixed `seller`, a `holder` that can change, and private fields.
        Packs = "packs",
        /// Is public.
        Stock = "stock",
        /// Is forgettable.
        People = "people",
        /// Is forgettable, and confidential for alice and bob.
        Claims = "claims",
    }
}

words! {
    /// A key within its space. Each begins like the first, because prefixes have caused faults.
    Number {
        One = "1",
        Nested = "1/x",
        Ten = "10",
        /// Lies in a folder of its own, so that it can be closed with its private fields.
        Dated = "26/1",
    }
}

words! {
    /// A field that holds a marker.
    Field {
        /// Is in every space, and has no readers of its own.
        Note = "note",
        Price = "price",
        Contact = "contact",
        Account = "account",
        Terms = "terms",
        /// Is a document.
        Scan = "scan",
    }
}

words! {
    /// The readers of a private field.
    Readers {
        Holder = "holder",
        Seller = "seller",
        Both = "seller+holder",
        Audited = "holder+dave",
    }
}

words! {
    /// The action of a step.
    Kind {
        Put = "put",
        Set = "set",
        Delete = "delete",
        /// Sets the field `scan` to a new document.
        Attach = "attach",
        Forget = "forget",
        /// Reads a record and its proof, and keeps what it has read.
        Read = "read",
        /// Writes what the company has last read, on the condition of that version.
        WriteBack = "write-back",
        /// Sends the company's last request for the record again, with the same id. It prefers one
        /// that has had no clear answer.
        Repeat = "repeat",
        /// Writes a record of `stock` `count` times.
        Burst = "burst",
        /// Proposes a set to the company in `with`, or a put if the step says `whole`.
        Propose = "propose",
        /// Is like `propose`, but waits at the company's desk for approval.
        Draft = "draft",
        ApproveDraft = "approve-draft",
        /// Accepts the newest proposal for the record that waits for this company.
        Accept = "accept",
        Reject = "reject",
        Withdraw = "withdraw",
        /// Asks or agrees to close the record's folder. Without one, it tries the key itself.
        Close = "close",
        CancelClosing = "cancel-closing",
        /// Proposes the rulebook in effect with one `edit`.
        Revise = "revise",
        ApproveRulebook = "approve-rulebook",
        RejectRulebook = "reject-rulebook",
        /// Votes to remove the data of the company in `with`.
        RemoveData = "remove-data",
        RejectBallot = "reject-ballot",
        /// Replaces the key of the company's programs. Its jobs continue with the old one.
        ReplaceKey = "replace-key",
        ReplaceIdentity = "replace-identity",
        /// Accepts all keys that have been replaced.
        AcceptKeys = "accept-keys",
        /// Founds a successor from the company's archive.
        Restore = "restore",
        /// Lets the time in `for` pass.
        Wait = "wait",
        /// Starts a program, and first kills it if it is running.
        Start = "start",
        Stop = "stop",
        BackUp = "back-up",
        /// Puts a program's backup back. A desk loses its store instead, as the manual demands.
        RollBack = "roll-back",
        /// Blocks a job, at most until the next audit. `count` chooses among the ways.
        Stall = "stall",
        /// Compares all records, histories and copies with the model.
        Audit = "audit",
        /// Writes a bill of about `count`, and leaves its number and its figures to the rulebook.
        Bill = "bill",
        /// With `via=desk`, this is an action of the rulebook.
        PayBill = "pay-bill",
        /// Proposes a bill to the other party. `with` adds a company that cannot read its cost.
        ProposeBill = "propose-bill",
        /// Accepts the oldest proposed bill that waits for the company.
        AcceptBill = "accept-bill",
        /// Writes a fee of half of `count`, for a public total. Unlike a bill, it can be deleted.
        Fee = "fee",
        DeleteFee = "delete-fee",
        /// All companies close the first bill and the first fee.
        CloseBill = "close-bill",
        /// Writes a bill while the desk of the party in `with` is not among its company's readers.
        HideBill = "hide-bill",
        /// Makes a paid bill due again.
        ReopenBill = "reopen-bill",
        /// Sets the order's private limit of the costs to `count`.
        SetBudget = "set-budget",
        /// Proposes a bill with a huge number to the company in `with`, which rejects it.
        MistypeNumber = "mistype-number",
        /// Proves the private rules of the last bill to an auditor.
        DiscloseBill = "disclose-bill",
        /// Imports a `sheet` as the lines of a new quote. The company in `with` must accept it.
        ImportQuote = "import-quote",
        /// Lowers the private deposit of the last quote.
        LowerQuote = "lower-quote",
        /// Erases the contact of the last quote.
        ForgetQuote = "forget-quote",
        /// Writes a small invoice to alice. Only bob and carol are sellers.
        Invoice = "invoice",
        /// Writes an invoice that is too large, and approves it without the client's checks. The
        /// next four steps take the last invoice in breach, or else the last one.
        Breach = "breach",
        /// Changes an ordinary field. Unless it is `via=command`, it skips the client's checks, and
        /// takes the approval back, so that the new version by itself meets the rule.
        EditInvoice = "edit-invoice",
        /// Erases the invoice's discount.
        ForgetInvoice = "forget-invoice",
        /// Writes a reminder, whose fee is computed from the invoice's amount.
        Remind = "remind",
        /// Replaces the invoice with a small one.
        CorrectInvoice = "correct-invoice",
        /// Admits the next of two partners, which run no member, and becomes its sponsor.
        AdmitPartner = "admit-partner",
        /// Writes a receipt for the partner with the index `count`, which then signs it.
        Receipt = "receipt",
        /// Becomes the sponsor of that partner, or resumes its writes.
        SponsorPartner = "sponsor-partner",
        SuspendPartner = "suspend-partner",
        /// Votes to give that partner a new key, which takes effect only with `everybody`.
        ReplacePartnerKey = "replace-partner-key",
        /// Consents to the newest format. A plan with this step begins with the format before it.
        Upgrade = "upgrade",
        /// Tries to make a `change` to a `space` without a rulebook. With `everybody`, the
        /// companies vote for it. This step and the following ones must never succeed.
        ChangeSpace = "change-space",
        /// Tries to write a public value outside every space.
        PutOutside = "put-outside",
        /// Tries to propose the rulebook in effect without `edition = 2`.
        ProposeFirstEdition = "propose-first-edition",
        /// Tries to propose a rulebook with a private field and an ordinary space without fields.
        ProposeFieldless = "propose-fieldless",
        /// Tries to erase a piece of a document that is not declared as erasable.
        EraseDocument = "erase-document",
        /// Tries to write a pack without the private values that other companies can read.
        DropParts = "drop-parts",
        /// Bob writes a visit that refers to alice's site, or deletes it. This one must succeed.
        Visit = "visit",
        /// Alice deletes that site, which must succeed exactly if it has no visit.
        DeleteSite = "delete-site",
    }
}

words! {
    /// A change of a space that only a rulebook may make.
    Change {
        Owner = "owner",
        Writers = "writers",
        Mode = "mode",
        Rules = "rules",
        Readers = "readers",
        Remove = "remove",
        /// Creates a space that no rulebook declares.
        Create = "create",
    }
}

words! {
    /// The shape of a quote's file. All shapes have the same lines.
    Sheet {
        Plain = "plain",
        Total = "total",
        Subtotals = "subtotals",
        /// The total is not the sum of the lines.
        TaxedTotal = "taxed-total",
        /// Only its amount shows that the last row is a total.
        UnnamedTotal = "unnamed-total",
        TotalFirst = "total-first",
        /// Sorting has moved some lines above the header.
        AboveHeader = "above-header",
        /// The first of two pages has a slightly different header.
        TwoPages = "two-pages",
    }
}

words! {
    /// The interface through which a step writes. The last three need real processes, so a
    /// simulation uses the library in their place.
    Via {
        Library = "library",
        Desk = "desk",
        Command = "command",
        Import = "import",
        Sql = "sql",
        Python = "python",
        JavaScript = "javascript",
    }
}

words! {
    Program {
        Member = "member",
        /// A program that writes with the Rust library.
        Application = "application",
        /// A program that keeps a copy with the Rust library.
        Follower = "follower",
        Desk = "desk",
        Delivery = "delivery",
        Archive = "archive",
        Apply = "apply",
        /// It runs only during a stall.
        Share = "share",
    }
}

words! {
    /// A person's mistake.
    Slip {
        ShortPrefix = "short-prefix",
        CapitalPrefix = "capital-prefix",
        /// The key begins with the space's name, even if its prefix is another.
        SpaceName = "space-name",
        OtherSpace = "other-space",
        FieldName = "field-name",
        /// An import takes its keys from the wrong column.
        KeyColumn = "key-column",
    }
}

words! {
    /// What happens to one of a step's transactions. `count` says how many pass before it.
    Fault {
        LoseRequest = "lose-request",
        LoseResponse = "lose-response",
        /// The request is lost, and its program is killed.
        CrashBefore = "crash-before",
        /// The program is killed before it sees the response.
        CrashAfter = "crash-after",
    }
}

words! {
    /// How the company in `with`, or else dave, misses a put, a set or an invoice. Its desk gets no
    /// events in any of them. The company then reads through every interface.
    Outage {
        /// All members keep running.
        Lag = "lag",
        /// Its member is down during the write. The member and the desk then start again.
        Restart = "restart",
        /// Its member is down during the write, and starts again after the others have stopped.
        NoQuorum = "no-quorum",
    }
}

words! {
    Span {
        Seconds = "seconds",
        Minutes = "minutes",
        Days = "days",
        Months = "months",
    }
}

words! {
    /// A change of the rulebook.
    Edit {
        AddSpace = "add-space",
        DropSpace = "drop-space",
        MoveSpace = "move-space",
        KeepOneVersion = "keep-one-version",
        /// Adds private `fields` to `packs`, or changes their settings.
        Declare = "declare",
        Remove = "remove",
        /// Renames the first field in `fields` to the second.
        Rename = "rename",
    }
}

words! {
    Flag {
        /// All other companies take the same decision at once.
        Everybody = "everybody",
        /// A refusal of this step is a failure.
        MustSucceed = "must-succeed",
        /// A success of this step is a failure.
        MustFail = "must-fail",
        Whole = "whole",
        /// A set does not say which holder it expects.
        Blind = "blind",
        /// A set gives its first field the value null.
        Clear = "clear",
        /// A dry run comes first.
        Preview = "preview",
        /// A put through a desk or the library writes all records of its space at once, each with a
        /// request of its own. Only saved plans have this flag for a put. A bill is written at the
        /// same time as one of alice and one of bob, or else by the desks of both.
        Together = "together",
        /// Values have text that programs tend to normalise or escape.
        Unicode = "unicode",
        /// The write is meant to follow an erasure.
        Rewrite = "rewrite",
        /// The rulebook also gets an order with bills.
        Totals = "totals",
        /// That order also gets a count of its bills.
        Counts = "counts",
        /// That order also adds up the lines of its fees per kind and month.
        Cells = "cells",
        /// A fee replaces the newest one.
        Amend = "amend",
        /// The fees lose their decimal place.
        WholeFees = "whole-fees",
        /// The rulebook also gets quotes.
        Quotes = "quotes",
        /// The rulebook is open to partners, and gets their receipts.
        Partners = "partners",
        /// The rulebook also gets invoices.
        Invoices = "invoices",
        /// The rulebook also gets sites, and visits that refer to them.
        Visits = "visits",
        /// The last company that a closing waits for changes the record before it consents.
        Tamper = "tamper",
        /// A quote is read by a layout that was saved from another file.
        SavedLayout = "saved-layout",
        Erasable = "erasable",
        Fixed = "fixed",
    }
}

impl Kind {
    pub(crate) fn needs_record(self) -> bool {
        self <= Self::CancelClosing
    }

    /// Returns whether steps of this kind are scattered over a plan, instead of forming stories.
    pub(crate) fn is_scattered(self) -> bool {
        self >= Self::Bill
    }

    pub(crate) fn needs_program(self) -> bool {
        (Self::Start..=Self::Stall).contains(&self)
    }

    /// Returns whether a step of this kind can ever succeed in `space`.
    #[expect(clippy::wildcard_enum_match_arm, reason = "most steps suit all spaces")]
    pub(crate) fn suits(self, space: Space) -> bool {
        match self {
            Self::Attach => space == Space::Packs,
            Self::Burst => space == Space::Stock,
            Self::Forget => space != Space::Stock,
            _ if (Self::Propose..=Self::Withdraw).contains(&self) => space != Space::People,
            _ => !self.is_scattered(),
        }
    }
}

impl Slip {
    /// Returns whether this mistake can be made with `via`.
    pub(crate) fn suits(self, via: Via) -> bool {
        match self {
            Self::KeyColumn => via == Via::Import,
            // A desk takes the name of a space instead of a prefix.
            Self::ShortPrefix | Self::CapitalPrefix | Self::SpaceName => via != Via::Desk,
            Self::OtherSpace | Self::FieldName => true,
        }
    }
}

impl Via {
    pub(crate) fn needs_real_processes(self) -> bool {
        matches!(self, Self::Sql | Self::Python | Self::JavaScript)
    }
}

/// A record, as in `packs/1`. Its key depends on the rulebook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Record {
    pub(crate) space: Space,
    pub(crate) number: Number,
}

impl fmt::Display for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.space, self.number)
    }
}
