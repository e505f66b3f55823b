//! The load in which all clients pay into and out of one account, and the typed puts beside it.
//!
//! Both kinds of write have the same fields, so the ratio of their rates shows what references,
//! totals and the rule against overdrafts cost.

use consortium_records::{Operation, Transaction};

/// The rulebook that a ledger must have for this load. Its first member must be `member-0`.
pub const PAYMENTS_RULEBOOK: &str = r#"edition = 2

[spaces.accounts]
owner = "member-0"
writers = ["everybody"]
mode = "once"
fields.credit = { type = "decimal", places = 2 }
totals.received = { sum = "transfers.amount", by = "to" }
totals.sent = { sum = "transfers.amount", by = "from" }
rules."an account is never overdrawn" = "sent <= credit + received"

[spaces.transfers]
owner = "member-0"
writers = ["everybody"]
mode = "once"
fields.from = { refers_to = "accounts" }
fields.to = { refers_to = "accounts" }
fields.amount = { type = "decimal", places = 2 }

[spaces.notes]
owner = "member-0"
writers = ["everybody"]
mode = "once"
fields.from = "text"
fields.to = "text"
fields.amount = { type = "decimal", places = 2 }
"#;

/// The space of the typed puts, which change no total.
pub(crate) const NOTES: &str = "notes/";
pub(crate) const TRANSFERS: &str = "transfers/";
/// The account that takes part in every transfer.
const SHOP: &str = "shop";
/// The number of the other accounts. Writers share them if there are more writers.
const CUSTOMERS: usize = 1024;
/// The accounts that one transaction opens.
const ACCOUNTS_AT_ONCE: usize = 128;

/// Returns the operations that open the accounts. Their credit outlasts any measurement.
pub(crate) fn openings() -> Vec<Vec<u8>> {
    let mut names = Vec::from_iter((0..CUSTOMERS).map(customer));
    names.push(SHOP.to_owned());

    let mut operations = Vec::new();
    for names in names.chunks(ACCOUNTS_AT_ONCE) {
        let mut transaction = Transaction::default();
        for name in names {
            transaction = transaction.put(format!("accounts/{name}"), r#"{"credit":1000000000}"#);
        }
        let encoded = Operation::Transact(transaction).to_bytes();
        operations.push(encoded.expect("the accounts must fit into a transaction"));
    }
    operations
}

/// Returns a record in which the customer of `writer` pays the shop, or is paid by it.
pub(crate) fn payment(writer: usize, is_refund: bool) -> String {
    let customer = &customer(writer % CUSTOMERS)[..];
    let [from, to] = if is_refund {
        [SHOP, customer]
    } else {
        [customer, SHOP]
    };
    format!(r#"{{"from":"{from}","to":"{to}","amount":12.50}}"#)
}

fn customer(number: usize) -> String {
    format!("customer-{number:04}")
}
