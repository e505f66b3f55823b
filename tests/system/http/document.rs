//! Every answer of a running member is one that its document describes, and every code is met.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use boon::{Compiler, SchemaIndex, Schemas};
use consortium::application::Application;
use consortium::application::kv::{Code, Operation};
use consortium::application::records::{self, Records};
use consortium::blocks::proof::Proof;
use consortium::blocks::{Genesis, SignedGroup, Transaction, codec};
use consortium::committee::Height;
use consortium::crypto::SecretKey;
use consortium::membership::register::{ClientRefusal, LimitRefusal, Refusal};
use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};

use super::*;
use crate::forgetting::lose;
use crate::support::{exchange, status_and_body};

const ADDRESS: &str = "https://door/openapi.json";

/// Responses that only other tests provoke, because they need a fault, a limit or a rulebook.
const BEYOND: [&str; 20] = [
    "already_executed",
    "already_rejected",
    "bootstrapping",
    "busy",
    "closing",
    "failed",
    "forbidden",
    "id_in_use",
    "not_current",
    "not_listed",
    "not_ready",
    "undeclared",
    "pruned",
    "rate_limited",
    "slow_body",
    "slow_reader",
    "timed_out",
    "too_many_connections",
    "too_many_readers",
    "unauthenticated",
];

/// A member forgets a transaction thousands of blocks after it expired.
const LATE: (&str, &str) = ("/v1/transactions/{client}/{sequence}", "expired");

/// The schemas that have been used so far. Compiling one costs far more than validating a response.
struct Compiled {
    compiler: Compiler,
    schemas: Schemas,
    by_pointer: BTreeMap<String, SchemaIndex>,
}

impl Compiled {
    /// Returns the schema at `pointer`, changed to reject the fields that it does not describe.
    fn strict(&mut self, pointer: &str) -> SchemaIndex {
        if let Some(schema) = self.by_pointer.get(pointer) {
            return *schema;
        }

        // Braces must be escaped in a reference, although they are not in a pointer.
        let place = pointer.replace('{', "%7B").replace('}', "%7D");
        let strict = json!({
            "$ref": format!("{ADDRESS}#{place}"),
            "unevaluatedProperties": false,
        });
        let address = format!("https://door/strict-{}.json", self.by_pointer.len());
        let added = self.compiler.add_resource(&address, strict);
        added.expect("an address");

        let schema = self.compiler.compile(&address, &mut self.schemas);
        let schema = schema.unwrap_or_else(|error| panic!("{pointer}: {error:#}"));
        self.by_pointer.insert(pointer.to_owned(), schema);
        schema
    }
}

/// The document, and what was met of it.
pub(super) struct Contract {
    document: Value,
    compiled: RefCell<Compiled>,
    /// Path, status and code of every refusal that came.
    met: BTreeSet<(String, String, String)>,
}

impl Contract {
    /// The document as it is kept.
    pub(super) fn of_source() -> Self {
        let text = include_str!("../../../src/api/openapi.json");
        Self::new(serde_json::from_str(text).expect("JSON"))
    }

    fn new(document: Value) -> Self {
        let mut compiler = Compiler::new();
        let added = compiler.add_resource(ADDRESS, document.clone());
        added.expect("an address");
        let compiled = RefCell::new(Compiled {
            compiler,
            schemas: Schemas::new(),
            by_pointer: BTreeMap::new(),
        });
        Self {
            document,
            compiled,
            met: BTreeSet::new(),
        }
    }

    /// Whether `value` is all that the schema at `pointer` says, and nothing more.
    pub(super) fn check(&self, pointer: &str, value: &Value, about: &str) {
        let mut compiled = self.compiled.borrow_mut();
        let schema = compiled.strict(pointer);
        let fits = compiled.schemas.validate(value, schema);
        let shown: String = value.to_string().chars().take(1_000).collect();
        assert!(fits.is_ok(), "{about}: {shown}\n{fits:#?}");
    }

    /// Holds an answer to `method` of `path`, as the document writes it, against its description.
    fn hold(&mut self, path: &str, method: &str, status: u16, media: &str, body: &str) -> Value {
        let about = format!("{method} {path}: {status}");
        let escaped = path.replace('/', "~1");
        let response = format!("/paths/{escaped}/{method}/responses/{status}");
        let described = self.document.pointer(&response);
        let described = described.unwrap_or_else(|| panic!("{about} is not described: {body}"));
        let media = media.split(';').next().expect("the text before").trim();
        assert!(
            described["content"].get(media).is_some(),
            "{about}: {media}"
        );
        if media != "application/json" {
            return Value::Null;
        }
        let body: Value = serde_json::from_str(body).expect("JSON");
        if status != 200 {
            let code = body["code"].as_str().expect("a word");
            let codes = described["x-codes"].as_array().expect("a list");
            assert!(codes.iter().any(|known| known == code), "{about}: {code}");
            let met = (path.to_owned(), status.to_string(), code.to_owned());
            self.met.insert(met);
        }
        let schema = format!("{response}/content/application~1json/schema");
        self.check(&schema, &body, &about);
        body
    }

    /// Refusals that are described, did not come, and could have.
    fn unmet(&self) -> Vec<(String, String, String)> {
        let mut unmet = Vec::new();
        for (path, item) in self.document["paths"].as_object().expect("paths") {
            for operation in item.as_object().expect("methods").values() {
                for (status, response) in operation["responses"].as_object().expect("some") {
                    for code in response["x-codes"].as_array().into_iter().flatten() {
                        let code = code.as_str().expect("a word");
                        unmet.push((path.clone(), status.clone(), code.to_owned()));
                    }
                }
            }
        }
        unmet.retain(|one| !BEYOND.contains(&one.2.as_str()) && !self.met.contains(one));
        unmet.retain(|(path, _, code)| (path.as_str(), code.as_str()) != LATE);
        unmet
    }
}

/// A member that is asked.
struct Door {
    runtime: tokio::runtime::Runtime,
    client: Client,
    base: String,
    contract: Contract,
}

impl Door {
    fn of(base: String) -> Self {
        let (runtime, client) = (runtime(), consortium_testing::http());
        let document = async {
            let asked = client.get(format!("{base}/v1/openapi.json")).send().await;
            asked.expect("it answers").json().await.expect("JSON")
        };
        let contract = Contract::new(runtime.block_on(document));
        Self {
            runtime,
            client,
            base,
            contract,
        }
    }

    /// Sends `request` and holds the answer against the description of `path`.
    fn ask(&mut self, path: &str, method: &str, request: RequestBuilder) -> Value {
        let (status, media, body) = self.runtime.block_on(async {
            let answer = request.send().await.expect("it answers");
            let media = answer.headers()["content-type"].to_str().expect("text");
            let (status, media) = (answer.status().as_u16(), media.to_owned());
            // A stream of events has no end.
            let body = if media.starts_with("text/event-stream") {
                String::new()
            } else {
                answer.text().await.expect("text")
            };
            (status, media, body)
        });
        self.contract.hold(path, method, status, &media, &body)
    }

    /// `GET` of `path` with `{…}` replaced by `parts`, and `query` behind it.
    fn get(&mut self, path: &str, parts: &[&str], query: &str) -> Value {
        let mut filled = path.to_owned();
        for part in parts {
            let (before, rest) = filled.split_once('{').expect("a part to fill");
            let (_, behind) = rest.split_once('}').expect("its end");
            filled = format!("{before}{part}{behind}");
        }
        let request = self.client.get(format!("{}{filled}{query}", self.base));
        self.ask(path, "get", request)
    }

    fn post(&mut self, media: &str, body: impl Into<reqwest::Body>) -> Value {
        let request = self.client.post(format!("{}/v1/transactions", self.base));
        let request = request.header("content-type", media).body(body);
        self.ask("/v1/transactions", "post", request)
    }

    fn operation(&mut self, id: &str, operation: &Value) -> Value {
        let body = json!({"id": id, "operation": operation}).to_string();
        self.post("application/json", body)
    }
}

#[test]
fn a_member_answers_as_its_document_says() {
    let place = Place::new();
    let _dev = Dev::with_members(&place, two_or_more(), "--application records");
    let mut door = Door::of(place.urls().swap_remove(0));
    operations(&mut door);
    let told = door.operation("sequence", &json!({"put": {"key": "a/b", "value": "1"}}));
    let [client, sequence] = ["client", "sequence_text"].map(|name| told[name].clone());
    let [client, sequence] = [&client, &sequence].map(|text| text.as_str().expect("text"));
    assert_eq!(told["sequence"].to_string(), sequence, "the same digits");
    let transaction = "/v1/transactions/{client}/{sequence}";
    let found = door.get(transaction, &[client, sequence], "?proof=true");
    assert_eq!(found["sequence_text"], sequence);

    // A rejected write is an error when it is sent, when it is repeated and when it is looked up.
    let deletion = json!({"del": {"key": "a/never"}});
    let rejected = door.operation("rejected", &deletion);
    let number = rejected["sequence_text"].as_str().expect("text");
    for told in [
        &rejected,
        &door.operation("rejected", &deletion),
        &door.get(transaction, &[client, number], ""),
    ] {
        assert_eq!(told["status"], 422, "{told}");
        assert_eq!(told["result"]["code_name"], "absent");
    }

    assert_eq!(
        door.get("/v1/kv/{key}", &["a/b"], "?certified=true")["value"],
        "1"
    );
    assert_eq!(door.get("/v1/kv", &[], "?key=a/b")["value"], "1");
    let proof = door.get("/v1/receipts", &[], "?sequences=0-1");
    assert_eq!(proof["receipts"].as_array().map(Vec::len), Some(2));
    door.get("/v1/receipts", &[], "?sequences=2-1");
    door.get("/v1/receipts", &[], "?sequences=1000000");
    for path in [
        "/v1/status",
        "/v1/health",
        "/v1/membership",
        "/v1/ballots",
        "/v1/signers",
        "/v1/access",
        "/v1/upgrade",
        "/v1/usage",
        "/v1/replication",
        "/v1/overlay",
        "/v1/overlay/events",
        "/v1/views",
        "/v1/checkpoints",
        "/v1/faults",
    ] {
        door.get(path, &[], "");
        door.get(path, &[], "?nothing=1");
    }
    for path in ["/v1/openapi.json", "/livez", "/metrics", "/v1/events"] {
        door.get(path, &[], "");
    }
    for query in ["", "?verbose", "?nothing=1"] {
        door.get("/readyz", &[], query);
    }
    for height in ["1", "x", "1000000"] {
        door.get("/v1/blocks/{height}", &[height], "");
    }
    // Blocks below it may go, and so may what proves their transactions.
    let snapshot = place.json("checkpoint now --dir ledger");
    let snapshot = snapshot["height"].to_string();
    for height in [&snapshot, "x", "1000000"] {
        door.get("/v1/checkpoints/{height}", &[height], "");
    }
    door.get("/v1/views", &[], "?from=1000000");
    door.get("/v1/events", &[], "?from=x");
    for key in [client, "x"] {
        door.get("/v1/former-keys/{client}", &[key], "");
    }
    let unused = json!({"client": client, "sequence": 1});
    for body in [json!([unused]), json!({})] {
        let request = door.client.post(format!("{}/v1/used-ids", door.base));
        let answer = door.ask("/v1/used-ids", "post", request.json(&body));
        assert_eq!(answer == json!([false]), body.is_array(), "{answer}");
    }
    door.get(transaction, &[client, "x"], "");
    door.get(transaction, &[client, "1"], "");
    door.get("/v1/kv/{key}", &["absent"], "?certified=true");
    door.get("/v1/kv/{key}", &["x"], "?encoding=hex");
    door.get("/v1/kv", &[], "?key=absent");
    door.get("/v1/kv", &[], "");
    let proofs = door.get("/v1/proofs", &[], "?keys=6b,612f62");
    assert_eq!(proofs["maps"].as_array().map(Vec::len), Some(2));
    door.get("/v1/proofs", &[], "?keys=6b,,x");
    let query = hex::encode(
        records::Query::Get("a/b".into(), None)
            .to_bytes()
            .expect("in bounds"),
    );
    let queries = |count| format!("?queries={}", vec![&query[..]; count].join(","));
    let proofs = door.get("/v1/queries", &[], &queries(32));
    assert_eq!(proofs["maps"].as_array().map(Vec::len), Some(32));
    for wrong in [queries(0), queries(33), "?queries=00".into()] {
        assert_eq!(door.get("/v1/queries", &[], &wrong)["code"], "malformed");
    }
    refused(&place, &mut door);
    operations_of_records(&mut door);
    pages(&place, &mut door);
    dry_runs(&mut door);
    // From here on, the ledger is no longer a scratch pad.
    forgettable(&place, &mut door);
    closed(&place, &mut door);
    files(&mut door);
    orders(&mut door);
    key_access(&mut door);
    job_reports(&mut door);
    other_application(&mut door);
    assert_eq!(door.contract.unmet(), [], "described, and never answered");
}

/// Every form of operation with the code that it gives.
fn operations(door: &mut Door) {
    let forms = [
        (json!({"put": {"key": "k", "value": "v"}}), Code::Done),
        (
            json!({"put": {"key": "00ff", "value": "", "encoding": "hex"}}),
            Code::Done,
        ),
        (json!({"get": {"key": "k"}}), Code::Done),
        (json!({"get": {"key": "absent"}}), Code::Absent),
        (
            json!({"cas": {"key": "k", "old": "v", "new": "w"}}),
            Code::Done,
        ),
        (
            json!({"cas": {"key": "k", "old": "v", "new": "x"}}),
            Code::Mismatch,
        ),
        (
            json!({"cas": {"key": "k", "old": null, "new": "x"}}),
            Code::Mismatch,
        ),
        (json!({"del": {"key": "k"}}), Code::Done),
        (json!({"del": {"key": "k"}}), Code::Absent),
        (json!({"raw": {"bytes": "00"}}), Code::Raw),
    ];
    for (number, (operation, code)) in (0..).zip(forms) {
        let form = "/components/schemas/KvOperation";
        door.contract.check(form, &operation, "an operation");
        let told = door.operation(&format!("form-{number}"), &operation);
        assert_eq!(told["result"]["code"], code as u16, "{operation}: {told}");
        assert_eq!(told["result"]["code_name"], code.name(), "{operation}");
        let codes = "/components/schemas/KvCode";
        door.contract
            .check(codes, &told["result"]["code"], "a code");
    }
}

/// Every form of an operation of `records` is written as it is read, and has a described result.
fn operations_of_records(door: &mut Door) {
    let forms = [
        json!({"transact": {
            "if": [
                {"absent": {"key": "t"}},
                {"value": {"key": "a/b", "value": "1"}},
                {"version": {"key": "a/b", "version": 1}},
            ],
            "do": [{"put": {"key": "t", "value": "1"}}, {"del": {"key": "a/b"}}],
        }}),
        json!({"create_space": {
            "prefix": "ff", "writers": ["member-0"], "mode": "grow", "keep_versions": 0,
            "keep_seconds": 0, "forgettable": false, "encoding": "hex",
        }}),
        json!({"change_space": {
            "prefix": "s/", "owner": "member-1", "add_writers": ["everybody"], "mode": "once",
            "remove_writers": ["member-0/billing"], "keep_versions": 1, "keep_seconds": 2,
        }}),
        json!({"forget": {"key": "t"}}),
    ];
    let application = Records::new();
    for (number, operation) in forms.iter().enumerate() {
        let form = "/components/schemas/RecordsOperation";
        door.contract.check(form, operation, "an operation");
        let bytes = application.operation_from_json(operation).expect("one");
        assert_eq!(application.operation_to_json(&bytes), *operation);
        let told = door.operation(&format!("records-{number}"), operation);
        let code = &told["result"]["code"];
        match number {
            0 => assert_eq!(code, 0, "{told}"),
            _ => (door.contract).check("/components/schemas/RecordsCode", code, "a code"),
        }
    }
}

/// The reads of `records`, each with a query that gives something.
const PAGES: [(&str, &str, &str); 6] = [
    ("/v1/record", "?key=a/b", "entries"),
    ("/v1/list", "?limit=1", "entries"),
    ("/v1/history", "?key=k&limit=2", "entries"),
    ("/v1/histories", "?prefix=k&limit=2", "entries"),
    (
        "/v1/diff",
        "?since=1&until=9999-01-01&limit=2",
        "differences",
    ),
    ("/v1/spaces", "?prefix=73&encoding=hex", "spaces"),
];

/// The reads of rules, readers, agreements and closings, each with a valid query.
fn pages_of_format_3() -> [(&'static str, String); 11] {
    let zeros = "00".repeat(32);
    [
        ("/v1/rules", "?prefix=s/".into()),
        ("/v1/provenance", "?key=a/b".into()),
        ("/v1/confidential", format!("?key=s/&reader={zeros}")),
        ("/v1/reading-keys", format!("?keys={zeros}")),
        ("/v1/signatures", format!("?keys={zeros}")),
        ("/v1/agreement", format!("?id={zeros}")),
        ("/v1/agreement-terms", format!("?id={zeros}")),
        ("/v1/agreements", "?member=member-0".into()),
        ("/v1/closings", "?prefix=s/".into()),
        ("/v1/closing-requests", "?prefix=s/".into()),
        ("/v1/erasures", "?prefix=s/".into()),
    ]
}

fn pages(place: &Place, door: &mut Door) {
    let create = "space create s/ --writers member-0";
    place.done(&format!("{create} --as member-0 --dir ledger"));
    for (path, query, items) in PAGES {
        let query = format!("{query}&certified=true");
        let page = place.until("a page with items", || {
            Some(door.get(path, &[], &query)).filter(|page| page[items] != json!([]))
        });
        assert!(
            page[items].is_array() && page["proof"].is_object(),
            "{page}"
        );
        let gone = door.get(path, &[], &format!("{query}&state=0"));
        assert_eq!(gone["code"], "pruned");
        door.get(path, &[], &format!("{query}&nothing=1"));

        let current = format!("{query}&current=true&relay=true&nonce={}", "5e".repeat(32));
        place.until("a page with attestations", || {
            door.get(path, &[], &current)["attestations"]
                .get(0)
                .cloned()
        });
    }
    for (path, query) in pages_of_format_3() {
        let page = door.get(path, &[], &format!("{query}&certified=true"));
        assert!(page["proof"].is_object(), "{page}");
        let gone = door.get(path, &[], &format!("{query}&state=0"));
        assert_eq!(gone["code"], "pruned");
        door.get(path, &[], &format!("{query}&nothing=1"));
    }
    assert_eq!(door.get("/v1/list", &[], "?at=1000000")["code"], "invalid");
}

/// A forgettable value before it has a space, as an upload, written, lost and erased.
fn forgettable(place: &Place, door: &mut Door) {
    let path = "/v1/forgettable";
    let put = |door: &mut Door, media: &str, body: &[u8]| {
        let request = door.client.put(format!("{}{path}?key=f/1", door.base));
        let request = request.header("content-type", media).body(body.to_vec());
        door.ask(path, "put", request)
    };
    let (octets, body) = ("application/octet-stream", [7; 33]);
    let stand_in = records::stand_in(b"f/1", &[7; 32], &[7]);
    let digest = records::digest_in(&stand_in).expect("a stand-in");
    let query = format!("?key=f/1&digest={digest}");
    assert_eq!(put(door, octets, &body)["code"], "absent");
    assert_eq!(door.get(path, &[], &query)["code"], "absent");
    put(door, octets, &body[..31]);
    put(door, "text/plain", &body);
    door.get(path, &[], "?key=f/1&digest=x");
    let (status, told) = declared(&door.base, "PUT /v1/forgettable?key=f/1", 1 << 40);
    (door.contract).hold(path, "put", status, "application/json", &told);

    let verb =
        |words: &[&str]| place.done(&[words, &["--as", "member-0", "--dir", "ledger"]].concat());
    let until = |door: &mut Door, code: &str| {
        let is_it = |told: Value| (told["code"] == code).then_some(());
        place.until(code, || is_it(door.get(path, &[], &query)));
    };
    verb(&[
        "space",
        "create",
        "f/",
        "--writers",
        "everybody",
        "--forgettable",
    ]);
    let value = str::from_utf8(&stand_in).expect("text");
    let write = json!({"put": {"key": "f/1", "value": value}});
    let told = door.operation("too-early", &write);
    assert_eq!(told["code"], "value_missing");

    let post = |door: &mut Door| {
        let request = door.client.post(format!("{}{path}", door.base));
        let one = [&[3, 0, 1, 0, 0, 0][..], b"f/1", &body].concat();
        let request = request.header("content-type", octets).body(one);
        door.ask(path, "post", request)
    };
    assert_eq!(post(door)["digests"], json!([digest]));
    assert_eq!(door.get(path, &[], &query)["code"], "absent");
    door.operation("stand-in", &write);
    assert_eq!(door.get(path, &[], &query)["value"], "07");

    let file = [&b"f/1"[..], &body].concat();
    lose(&place.path("ledger"), &file, two_or_more());
    until(door, "not_found");
    assert_eq!(put(door, octets, &body)["digest"], digest.to_string());
    assert_eq!(door.get(path, &[], &query)["value"], "07");
    verb(&["forget", "f/1"]);
    until(door, "forgotten");
    assert_eq!(put(door, octets, &body)["code"], "forgotten");
    assert_eq!(post(door)["digests"], json!([null]));
}

/// Every read of a closed key, and the record of its closing.
fn closed(place: &Place, door: &mut Door) {
    let run = |line: &str| place.done(&format!("{line} --dir ledger"));
    assert_eq!(door.get("/v1/book", &[], "?prefix=662f")["code"], "invalid");
    for key in ["f/2", "f/3"] {
        run(&format!("submit put {key} personal"));
    }
    run("space close f/ --archive books");
    run("forget f/3 --as member-0");
    place.until("an erasure", || {
        door.get("/v1/erasures", &[], "")["erasures"]
            .get(0)
            .cloned()
    });
    assert_eq!(
        door.get("/v1/closings", &[], "")["closings"][0]["phase"],
        "closed"
    );
    place.forget_archives();
    let digest = format!("?key=f/2&digest={:064}", 0);
    for (path, query) in [
        ("/v1/kv", "?key=f/2"),
        ("/v1/kv", "?key=f/2&certified=true"),
        ("/v1/proofs", "?keys=662f32"),
        ("/v1/record", "?key=f/2"),
        ("/v1/list", "?from=f/2"),
        ("/v1/history", "?key=f/2"),
        ("/v1/histories", "?from=f/2"),
        ("/v1/diff", "?since=1&prefix=f/2"),
        ("/v1/provenance", "?key=f/2"),
        ("/v1/forgettable", digest.as_str()),
        ("/v1/book", "?prefix=662f&from="),
    ] {
        assert_eq!(
            door.get(path, &[], query)["code"],
            "closed",
            "{path}{query}"
        );
    }
    assert_eq!(door.get("/v1/kv/{key}", &["f/2"], "")["code"], "closed");
    assert_eq!(
        door.get("/v1/forgettable", &[], &digest.replace("f/2", "f/3"))["code"],
        "forgotten"
    );
    let proofs = door.get("/v1/proofs", &[], "?keys=6b,662f32,6b");
    assert_eq!(proofs["maps"].as_array().map(Vec::len), Some(1));
    assert!(door.get("/v1/book", &[], "?prefix=662f&certified=true")["proof"].is_object());
    assert_eq!(
        door.get("/v1/book", &[], "?prefix=662f&state=0")["code"],
        "pruned"
    );
    assert_eq!(door.get("/v1/book", &[], "?prefix=x")["code"], "malformed");

    // Without a map, no closed key can be proved absent, so this proof needs no confirmation.
    let absence = door.get("/v1/kv", &[], "?key=absent&certified=true")["proof"].clone();
    let absence: Proof = serde_json::from_value(absence).expect("a proof");
    place.write("absence.proof", absence.to_json());
    let verify = "verify --genesis ledger/genesis.json --proof absence.proof";
    place.done(verify);
}

/// Dry runs with both forms of an operation, and requests that no member takes.
fn dry_runs(door: &mut Door) {
    let path = "/v1/dry-run";
    let put = Operation::Put {
        key: b"dry",
        value: b"1",
    };
    let put = json!(hex::encode(put.to_bytes().expect("in bounds")));
    let mut ask = |signer: &str, operation: &Value| {
        let body = json!({"signer": signer, "operation": operation});
        let request = door.client.post(format!("{}{path}", door.base));
        door.ask(path, "post", request.json(&body))
    };
    assert_eq!(ask("member-1", &put)["result"]["code"], 0);
    let deletion = json!({"del": {"key": "dry"}});
    assert_eq!(ask("member-1", &deletion)["result"]["code_name"], "absent");
    assert_eq!(ask("nobody", &put)["code"], "invalid");
    for operation in [json!("zz"), json!("ff"), json!({"get": {"key": "k"}})] {
        assert_eq!(ask("member-1", &operation)["code"], "invalid");
    }

    let mut ask_all = |operations: &[&Value]| {
        let of_member = |operation| json!({"signer": "member-1", "operation": operation});
        let body = Vec::from_iter(operations.iter().map(of_member));
        let request = door.client.post(format!("{}/v1/dry-runs", door.base));
        door.ask("/v1/dry-runs", "post", request.json(&body))
    };
    // The deletion does not see the put before it.
    let results = ask_all(&[&put, &deletion]);
    assert_eq!(results[0]["result"]["code"], 0);
    assert_eq!(results[1]["result"]["code_name"], "absent");
    let problem = ask_all(&[&put, &json!("ff")]);
    assert_eq!(problem["code"], "invalid");
    assert!(problem["message"].to_string().contains("index 1"));
    assert_eq!(ask_all(&[&put; 33])["code"], "malformed");

    for path in [path, "/v1/dry-runs", "/v1/used-ids"] {
        let request = door.client.post(format!("{}{path}", door.base)).body("{");
        assert_eq!(door.ask(path, "post", request)["code"], "malformed");
        let (status, told) = declared(&door.base, &format!("POST {path}"), 1 << 40);
        (door.contract).hold(path, "post", status, "application/json", &told);
    }
}

/// The errors of the routes for access with keys, at a member that does not accept keys.
fn key_access(door: &mut Door) {
    assert_eq!(door.get("/v1/identity", &[], "")["code"], "malformed");
    let query = format!("?nonce={}", "00".repeat(32));
    assert_eq!(door.get("/v1/identity", &[], &query)["code"], "not_found");
    let request = door
        .client
        .post(format!("{}/v1/access", door.base))
        .body("no grant");
    assert_eq!(door.ask("/v1/access", "post", request)["code"], "invalid");
}

/// The genesis document, the page, and its files.
fn files(door: &mut Door) {
    let genesis = door.get("/v1/genesis", &[], "").to_string();
    let chain = Genesis::from_json(&genesis).expect("a document").chain();
    assert_eq!(door.get("/v1/status", &[], "")["chain"], chain.to_string());
    door.get("/v1/genesis", &[], "?nothing=1");
    door.get("/", &[], "");
    let page = async { door.client.get(&door.base).send().await?.text().await };
    let page = door.runtime.block_on(page).expect("it answers");
    assert!(page.contains("app.js"), "{page}");
    for file in ["app.js", "page.css"] {
        assert_eq!(door.get("/page/{file}", &[file], ""), Value::Null, "{file}");
    }
    door.get("/page/{file}", &["nothing"], "");
}

/// What a ledger of `kv` says to the reads of `records`.
fn other_application(door: &mut Door) {
    let place = Place::new();
    let _dev = Dev::start(&place, "--application kv --members 1");
    door.base = place.urls().swap_remove(0);
    for (path, query, _) in PAGES {
        assert_eq!(door.get(path, &[], query)["code"], "invalid");
    }
    for (path, query) in pages_of_format_3() {
        assert_eq!(door.get(path, &[], &query)["code"], "invalid");
    }
    let query = format!("?key=k&digest={}", "0".repeat(64));
    assert_eq!(door.get("/v1/forgettable", &[], &query)["code"], "invalid");
    let get = records::Query::Get("k".into(), None)
        .to_bytes()
        .expect("in bounds");
    let query = format!("?queries={}", hex::encode(get));
    assert_eq!(door.get("/v1/queries", &[], &query)["code"], "invalid");
}

/// Every refusal of a submission that a caller can bring about.
fn refused(place: &Place, door: &mut Door) {
    let octets = "application/octet-stream";
    door.post(octets, "x");
    door.post("text/plain", "x");
    door.operation("sequence", &json!({"put": {"key": "a/b", "value": "2"}}));
    door.operation(&"i".repeat(129), &json!({"get": {"key": "k"}}));
    let request = door.client.post(format!("{}/v1/transactions", door.base));
    let request = request.header("content-type", "application/json");
    let request = request.header("origin", "http://page").body("{}");
    door.ask("/v1/transactions", "post", request);
    let genesis = place.genesis();
    let operation = Operation::Get { key: b"k" }.to_bytes().expect("in bounds");
    let transaction = Transaction {
        sequence: 1,
        expiry: Height(1),
        operation: operation.into(),
    };
    let secret = SecretKey::from_seed([7; 32]);
    let mut group = codec::encode(&SignedGroup::sign(
        &genesis.chain(),
        &secret,
        &[transaction],
    ));
    door.post(octets, group.clone());
    *group.last_mut().expect("a signature") ^= 1;
    door.post(octets, group);
    let (status, body) = declared(&door.base, "POST /v1/transactions", 1 << 40);
    let contract = &mut door.contract;
    contract.hold(
        "/v1/transactions",
        "post",
        status,
        "application/json",
        &body,
    );
}

/// The answer to a request of which the head alone comes.
fn declared(base: &str, request: &str, bytes: u64) -> (u16, String) {
    let address = base.trim_start_matches("http://");
    let headers = format!("content-type: application/octet-stream\r\ncontent-length: {bytes}\r\n");
    let response = exchange(address, request, &headers, &[]);
    let (status, body) = status_and_body(&response);
    (status, body.to_owned())
}

#[test]
fn the_document_names_every_code_of_a_result() {
    let document = Contract::of_source().document;
    let described = |schema: &str| -> Vec<(Value, Value)> {
        let codes = &document["components"]["schemas"][schema]["oneOf"];
        let codes = codes.as_array().expect("a list").iter();
        let codes = codes.map(|code| (code["const"].clone(), code["title"].clone()));
        codes.collect()
    };
    let known = (0..=u8::MAX).filter_map(|code| Code::try_from(u16::from(code)).ok());
    let known = known.map(|code| (json!(code as u16), json!(code.name())));
    assert_eq!(described("KvCode"), known.collect::<Vec<_>>());
    let known = (0..=255).filter(|code| records::Code::try_from(*code).is_ok());
    let known = known.map(|code| (json!(code), json!(records::code_name(code))));
    assert_eq!(described("RecordsCode"), known.collect::<Vec<_>>());
    let known = Refusal::ALL
        .iter()
        .map(|refusal| (json!(refusal.code()), json!(refusal)));
    let of_clients = ClientRefusal::ALL
        .iter()
        .map(|refusal| (json!(refusal.code()), json!(refusal)));
    let of_limits = LimitRefusal::ALL
        .iter()
        .map(|refusal| (json!(refusal.code()), json!(refusal)));
    let mut known = Vec::from_iter(known.chain(of_clients).chain(of_limits));
    known.sort_by_key(|(code, _)| code.as_u64());
    assert_eq!(described("LedgerCode"), known);
}

/// Orders to send a user event that no member takes.
fn orders(door: &mut Door) {
    let order = |name: &str| {
        json!({"time_us": 1, "name": name, "text": "", "signature": "00".repeat(64)}).to_string()
    };
    for (body, code) in [
        ("{".into(), "malformed"),
        (order("deploy"), "bad_signature"),
        (order("no name"), "invalid"),
        (order(&"long".repeat(1_024)), "too_large"),
    ] {
        let path = "/v1/overlay/events";
        let request = door.client.post(format!("{}{path}", door.base)).body(body);
        assert_eq!(door.ask(path, "post", request)["code"], code);
    }
}

/// Sends reports of jobs that the member must reject.
fn job_reports(door: &mut Door) {
    let name = door.get("/v1/status", &[], "")["name"].clone();
    let signers = door.get("/v1/signers", &[], "")["signers"].clone();
    let report = |is_own: bool| {
        let mut all = signers.as_array().expect("a list").iter();
        let signer = all.find(|it| (it["member"] == name) == is_own);
        let key = &signer.expect("a signer")["key"];
        json!({"report": "{}", "key": key, "signature": "00".repeat(64)}).to_string()
    };
    for (body, code) in [
        ("{".into(), "malformed"),
        (report(true), "bad_signature"),
        (report(false), "invalid"),
        (" ".repeat(8_193), "too_large"),
    ] {
        let path = "/v1/jobs";
        let request = door.client.post(format!("{}{path}", door.base)).body(body);
        assert_eq!(door.ask(path, "post", request)["code"], code);
    }
}
