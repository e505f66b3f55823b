//! Invoices from two sellers to one buyer, with a private rule that a dishonest seller can break.
//!
//! Each version has a public note with a marker of its own. The note of a version in breach shows
//! wherever that version's values turn up, even in a copy that has no private fields.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::markers::Marker;
use crate::plan::Company;

pub(crate) const INVOICES: &str = "invoices/";
pub(crate) const BUYER: Company = Company::Alice;
/// Each seller has an account under its own name.
pub(crate) const SELLERS: [Company; 2] = [Company::Bob, Company::Carol];
/// No invoice of this amount may be approved.
pub(crate) const LARGE_AMOUNT: u64 = 70_000;
/// The markers of other records stay far below this one.
const FIRST_NOTE: usize = 9_000;
const DISCOUNT: u64 = 3;

/// The spaces of the flag `invoices`.
pub(super) const SPACES: &str = "\
[spaces.accounts]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
mode = 'once'
fields.seller = 'member'
fields.buyer = 'member'
totals.owed = { sum = 'invoices.amount' }
[spaces.invoices]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
key = '{account}/{number}'
deletable = false
fields.account = { refers_to = 'accounts', fixed = true }
fields.number = 'integer'
fields.note = 'text'
fields.status = { one_of = ['new', 'approved', 'paid'] }
fields.amount = { type = 'integer', readers = ['account.seller', 'account.buyer'] }
fields.discount = { type = 'integer', optional = true, erasable = true, \
    readers = ['account.seller', 'account.buyer'] }
rules.'only small invoices are approved' = 'status == \"new\" || amount <= 1000'
actions.pay = { by = ['account.buyer'], when = 'status == \"approved\"', sets.status = 'paid' }
[spaces.reminders]
owner = 'alice'
writers = ['alice', 'bob', 'carol', 'dave']
mode = 'once'
fields.invoice = { refers_to = 'invoices' }
fields.fee = { type = 'integer', computed = 'invoice.amount + 1', \
    readers = ['invoice.seller', 'invoice.buyer'] }
";

#[derive(Default)]
pub(crate) struct Invoices {
    /// The invoices by their numbers. Each is approved or in breach.
    all: BTreeMap<usize, Invoice>,
    notes_count: usize,
    /// The notes of all versions that have ever been in breach.
    pub(crate) disputed_notes: Vec<Marker>,
}

#[derive(Clone, Debug)]
pub(crate) struct Invoice {
    pub(crate) seller: Company,
    pub(crate) number: usize,
    pub(crate) note: Marker,
    pub(crate) amount: u64,
    /// It is `None` after a correction.
    pub(crate) discount: Option<u64>,
    /// Whether its discount was erased, which a correction without a discount does not change.
    pub(crate) is_erased: bool,
    pub(crate) is_in_breach: bool,
}

/// The sums of one seller's invoices. A sum is `None` if one of its values is unknown.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Sums {
    pub(crate) amount: Option<u64>,
    pub(crate) discount: Option<u64>,
}

impl Sums {
    pub(crate) fn are_known(&self) -> bool {
        self.amount.is_some() && self.discount.is_some()
    }
}

impl Invoice {
    /// Returns the key without the space's prefix.
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.seller, self.number)
    }

    pub(crate) fn key(&self) -> String {
        format!("{INVOICES}{}", self.name())
    }

    pub(crate) fn has_party(&self, company: Company) -> bool {
        company == BUYER || company == self.seller
    }

    /// Returns the record as its writer enters it.
    pub(crate) fn record(&self, status: &str) -> Value {
        let mut record = json!({
            "account": self.seller.word(),
            "number": self.number,
            "note": self.note.to_string(),
            "status": status,
            "amount": self.amount,
        });
        if let Some(discount) = self.discount {
            record["discount"] = discount.into();
        }
        record
    }
}

impl Invoices {
    pub(crate) fn new_note(&mut self) -> Marker {
        self.notes_count += 1;
        Marker(FIRST_NOTE + self.notes_count)
    }

    /// Returns a small invoice that has not been written yet.
    pub(crate) fn draft(&mut self, seller: Company) -> Invoice {
        let note = self.new_note();
        Invoice {
            seller,
            number: self.notes_count,
            note,
            amount: 100 + self.notes_count as u64,
            discount: Some(DISCOUNT),
            is_erased: false,
            is_in_breach: false,
        }
    }

    /// Takes note of a new version.
    pub(crate) fn store(&mut self, invoice: Invoice) {
        if invoice.is_in_breach {
            self.disputed_notes.push(invoice.note);
        }
        self.all.insert(invoice.number, invoice);
    }

    pub(crate) fn all(&self) -> Vec<Invoice> {
        self.all.values().cloned().collect()
    }

    /// Returns the last invoice that is in breach, or else the last one.
    pub(crate) fn last(&self) -> Option<Invoice> {
        let in_breach = self.all.values().rfind(|invoice| invoice.is_in_breach);
        in_breach.or(self.all.values().last()).cloned()
    }

    pub(crate) fn of(&self, seller: Company) -> impl Iterator<Item = &Invoice> {
        let all = self.all.values();
        all.filter(move |invoice| invoice.seller == seller)
    }

    pub(crate) fn sums(&self, seller: Company) -> Sums {
        let mut amount = 0;
        let mut discount = 0;
        let mut is_in_breach = false;
        let mut is_erased = false;
        for invoice in self.of(seller) {
            amount += invoice.amount;
            discount += invoice.discount.unwrap_or(0);
            is_in_breach |= invoice.is_in_breach;
            is_erased |= invoice.is_erased;
        }

        Sums {
            amount: (!is_in_breach).then_some(amount),
            discount: (!is_in_breach && !is_erased).then_some(discount),
        }
    }
}
