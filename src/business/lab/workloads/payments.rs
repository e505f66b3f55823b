//! Lets `bench` measure `records`.
//!
//! With `--transfers`, all clients pay into and out of one account, after typed puts with the same
//! fields. The ratio of the two rates shows what references, totals and the rule against overdrafts
//! cost.

use bytes::Bytes;
use consortium_bench::{Extension, Payment, Registration};
use consortium_engine_client::Client;
use consortium_records::{Operation, PLUGIN, Transaction};

/// The rulebook that a ledger must have for `--transfers`. Its first member must be `member-0`.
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
const NOTES: &str = "notes/";
const TRANSFERS: &str = "transfers/";
/// The account that takes part in every transfer.
const SHOP: &str = "shop";
/// The number of the other accounts. Writers share them if there are more writers.
const CUSTOMERS: usize = 1024;
/// The accounts that one transaction opens.
const ACCOUNTS_AT_ONCE: usize = 128;

struct RecordsExtension;

inventory::submit!(Registration(&RecordsExtension));

impl Extension for RecordsExtension {
    fn application(&self) -> &'static str {
        PLUGIN.name
    }

    fn guard(&self, client: Client) -> Client {
        let guarded = consortium_client::Client::from(client);
        guarded.without_lookups().into()
    }

    fn put_all(&self, keys: Vec<Bytes>, value: Bytes) -> Result<Vec<u8>, String> {
        let mut transaction = Transaction::default();
        for key in keys {
            transaction = transaction.put(key, value.clone());
        }
        let operation = Operation::Transact(transaction).to_bytes();
        operation.map_err(|error| error.to_string())
    }

    fn openings(&self) -> Vec<Vec<u8>> {
        let names = (0..CUSTOMERS).map(customer).chain([SHOP.to_owned()]);
        let keys = Vec::from_iter(names.map(|name| Bytes::from(format!("accounts/{name}"))));

        let mut operations = Vec::new();
        for keys in keys.chunks(ACCOUNTS_AT_ONCE) {
            // This credit outlasts any measurement.
            let encoded = self.put_all(keys.to_vec(), r#"{"credit":1000000000}"#.into());
            operations.push(encoded.expect("the accounts must fit into a transaction"));
        }
        operations
    }

    fn payment(&self, kind: Payment, writer: usize, is_refund: bool) -> (&'static str, String) {
        let prefix = match kind {
            Payment::Note => NOTES,
            Payment::Transfer => TRANSFERS,
        };
        let customer = &customer(writer % CUSTOMERS)[..];
        let [from, to] = if is_refund {
            [SHOP, customer]
        } else {
            [customer, SHOP]
        };
        let record = format!(r#"{{"from":"{from}","to":"{to}","amount":12.50}}"#);
        (prefix, record)
    }
}

fn customer(number: usize) -> String {
    format!("customer-{number:04}")
}
