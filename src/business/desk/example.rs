//! The companies, the people and the sample data of `consortium dev --example`.
//!
//! The data is written through the desks, so that its history shows people.

use std::io;
use std::path::Path;
use std::time::Duration;

use consortium_crypto::Digest;
use consortium_util::fs::replace_file;
use serde_json::{Value, json};

use crate::access::caller::Caller;
use crate::access::files::{Membership, link_subject};
use crate::actions::premises::Premises;
use crate::api::Change;
use crate::config::{CONFIG_FILE, STARTER};
use crate::desk::Desk;
use crate::http::Server;
use crate::problem::Problem;
use crate::writes::journal::Ticket;

const SUPPLY_CHAIN: &str = include_str!("../../../examples/supply-chain/rulebook.toml");

/// Each company, with the role of the person who works at its desk.
pub const COMPANIES: [(&str, &str); 6] = [
    ("maker", "Dispatcher"),
    ("north", "Warehouse manager"),
    ("south", "Purchaser"),
    ("buyer", "Buying clerk"),
    ("carrier", "Driver"),
    ("bank", "Payments clerk"),
];

const GROUPS: [&str; 2] = ["approvers", "administrators"];
const LINK_LIFETIME: Duration = Duration::from_secs(86_400);
const LOG: &str = "time,celsius\n08:00,4.1\n09:00,4.3\n10:00,4.2\n11:00,4.6\n";

/// Returns the example's rulebook. It names two desks as readers, so set those up first.
pub fn rulebook() -> String {
    SUPPLY_CHAIN.replace(
        r#"readers = ["maker", "buyer"]"#,
        r#"readers = ["maker", "maker/desk", "buyer", "buyer/desk"]"#,
    )
}

/// Writes the settings of a desk in `dir` that listens on any free port, unless it has settings.
///
/// # Errors
///
/// Fails if the directory is not writable.
pub fn configure(dir: &Path) -> io::Result<()> {
    let path = dir.join(CONFIG_FILE);
    if path.exists() {
        return Ok(());
    }
    replace_file(&path, STARTER.replace(":7300", ":0").as_bytes())
}

/// Returns a link with which `person` signs in at `server`.
///
/// # Errors
///
/// Fails if the desk's directory is not writable.
pub fn link(server: &Server, person: &str) -> io::Result<String> {
    let files = &server.desk().files;
    files.add_link(person, None, &GROUPS.map(String::from), LINK_LIFETIME)
}

/// A person at their company's desk.
struct Clerk<'a> {
    desk: &'a Desk,
    caller: Caller,
}

/// Writes the sample data through the running `servers`, which are in the order of [`COMPANIES`].
///
/// # Errors
///
/// Returns the message of the first request that fails.
pub async fn fill(servers: &[Server]) -> Result<(), String> {
    let clerk = |index: usize| Clerk::at(&servers[index], COMPANIES[index].1);
    let work = async {
        trade_gears(&clerk(0)?, &clerk(3)?, &clerk(4)?).await?;
        hand_over_packs(&clerk(0)?, &clerk(1)?, &clerk(2)?).await
    };
    Box::pin(work).await.map_err(|problem| problem.message)
}

async fn trade_gears(
    maker: &Clerk<'_>,
    buyer: &Clerk<'_>,
    carrier: &Clerk<'_>,
) -> Result<(), Problem> {
    let order = |item| json!({"buyer": "buyer", "seller": "maker", "item": item});
    let terms = vec![
        create(
            "prices",
            "gears",
            json!({"cents_each": 300, "discount_percent": 20}),
        ),
        create("orders", "101", order("400 gears")),
        create("orders", "102", order("250 sprockets")),
    ];
    let id = buyer.propose(maker, "Spring orders", terms).await?;
    maker.accept(id).await?;

    let shipment = json!({"order": "101", "status": "shipped"});
    carrier
        .write(vec![create("shipments", "101", shipment)])
        .await?;
    let invoice = |order, cents| json!({"order": order, "status": "due", "cents": cents});
    let invoices = vec![
        create("invoices", "101", invoice("101", 96_000)),
        create("invoices", "102", invoice("102", 42_500)),
    ];
    maker.write(invoices).await?;

    let terms = vec![create("orders", "103", order("900 bearings"))];
    buyer
        .propose(maker, "Bearings for May", terms)
        .await
        .map(drop)
}

async fn hand_over_packs(
    maker: &Clerk<'_>,
    north: &Clerk<'_>,
    south: &Clerk<'_>,
) -> Result<(), Problem> {
    let serials = Vec::from_iter((1..=120).map(|number| format!("G-{number:04}")));
    let pack = |serial: &String| {
        create(
            "packs",
            serial,
            json!({"serial": serial, "holder": "maker"}),
        )
    };
    maker.write(serials.iter().map(pack).collect()).await?;

    // The last hand-over stays in its receiver's inbox.
    let hand_overs = [
        ("D-101", north, "1480.00", &serials[..40]),
        ("D-102", south, "1275.50", &serials[40..70]),
        ("D-103", north, "755.25", &serials[70..90]),
    ];
    for (number, receiver, price, packs) in hand_overs {
        let holder = &receiver.desk.company;
        let name = format!("temperatures-{number}.csv");
        let caller = &maker.caller;
        let log = maker.desk.upload(
            caller,
            "deliveries",
            Some(number.into()),
            &name,
            LOG.as_bytes(),
        );
        let delivery = json!({
            "number": number,
            "sender": "maker",
            "receiver": holder,
            "price": price,
            "temperature_log": log.await?,
        });
        let change_of_holder = json!({
            "action": "set",
            "space": "packs",
            "keys": packs,
            "fields": {"holder": holder, "delivery": number},
            "expected": {"holder": "maker"},
        });

        let terms = vec![create("deliveries", number, delivery), change_of_holder];
        let id = maker
            .propose(receiver, &format!("Delivery {number}"), terms)
            .await?;
        if number != "D-103" {
            receiver.accept(id).await?;
        }
    }

    let invoice = json!({
        "number": "W-101",
        "delivery": "D-101",
        "seller": "maker",
        "customer": "north",
        "status": "due",
        "total": "1480.00",
    });
    maker
        .write(vec![create("wholesale_invoices", "W-101", invoice)])
        .await
}

fn create(space: &str, key: &str, fields: Value) -> Value {
    json!({"action": "put", "space": space, "key": key, "version": 0, "fields": fields})
}

impl<'a> Clerk<'a> {
    fn at(server: &'a Server, name: &str) -> Result<Self, Problem> {
        let desk = server.desk();
        let files = &desk.files;
        let membership = Membership {
            groups: GROUPS.map(String::from).to_vec(),
            registration: None,
        };
        let identity = files.identify(link_subject(name), name, None, &membership)?;

        let caller = files.person(&identity, files.sign_outs(&identity.subject)?, &desk.config)?;
        let caller = caller.ok_or_else(|| Problem::internal("the person was signed out"))?;
        Ok(Self { desk, caller })
    }

    async fn write(&self, changes: Vec<Value>) -> Result<(), Problem> {
        let body = Value::from(changes).to_string();
        let changes: Vec<Change> = serde_json::from_str(&body).map_err(Problem::internal)?;
        let ticket = self.ticket(&body)?;
        let written = self
            .desk
            .write(&self.caller, ticket, &changes, Premises::default());
        Box::pin(written).await.map(drop)
    }

    async fn propose(
        &self,
        to: &Self,
        title: &str,
        changes: Vec<Value>,
    ) -> Result<Digest, Problem> {
        let body = json!({"changes": changes, "parties": [to.desk.company], "title": title});
        let request = serde_json::from_str(&body.to_string()).map_err(Problem::internal)?;
        let proposed = self.desk.propose(
            &self.caller,
            self.ticket(title)?,
            request,
            Premises::default(),
        );
        Ok(Box::pin(proposed).await?.id)
    }

    async fn accept(&self, id: Digest) -> Result<(), Problem> {
        let digest = Box::pin(self.desk.agreement(&self.caller, id))
            .await?
            .digest;
        Box::pin(self.desk.accept(&self.caller, id, digest))
            .await
            .map(drop)
    }

    /// The same request gets the same ticket, so that an interrupted example can be resumed.
    fn ticket(&self, request: &str) -> Result<Ticket, Problem> {
        let key = consortium_crypto::sha256(&[request.as_bytes()]).to_string();
        Ticket::new(&self.caller, &key, "example", request.as_bytes())
    }
}
