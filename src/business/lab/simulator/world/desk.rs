//! Starts a company's desk, and calls its API.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use reqwest::{Client, RequestBuilder};
use serde_json::{Value, json};

use super::Outcome;
use super::ledger::{APP, Ledger, POLL_PAUSE, START_TIME_MAX};
use super::writers::{Mode, Reply};
use crate::Result;
use crate::machines::process::Process;
use crate::machines::{Patience, files};
use crate::model::{Content, Operation, View, Write};
use crate::plan::{Company, Field, Record, Slip, Space};

pub(super) struct Desk {
    pub(super) process: Process,
    url: String,
    approver_token: String,
    clerk_token: String,
    http: Client,
}

pub(super) fn desk_dir(company: Company) -> String {
    format!("{company}/desk")
}

impl Desk {
    pub(super) async fn start(ledger: &Ledger, company: Company) -> Result<Self> {
        let dir = desk_dir(company);
        let address = format!("{dir}/address");
        fs::create_dir_all(&dir)?;
        fs::write(format!("{dir}/desk.toml"), "listen = '127.0.0.1:0'\n")?;
        files::ignore_missing(fs::remove_file(&address))?;

        let line = ledger.connected(company, &format!("desk start --key {APP} --desk-dir {dir}"));
        let mut process = ledger.spawn(company, &format!("logs/{company}-desk"), line)?;
        let patience = Patience::new(START_TIME_MAX, POLL_PAUSE);
        while fs::read(&address).unwrap_or_default().is_empty() {
            if process.exit_code().is_some() || !patience.pause().await {
                return Err(format!("a desk does not start: {}", process.stderr()).into());
            }
        }

        Ok(Self {
            process,
            url: fs::read_to_string(address)?.trim().into(),
            approver_token: token(ledger, company, "approver", "--write * --approve *").await?,
            clerk_token: token(ledger, company, "clerk", "--write *").await?,
            http: consortium_testing::http_builder()
                .timeout(START_TIME_MAX)
                .build()?,
        })
    }

    pub(super) async fn get(&self, path: &str) -> Result<Reply> {
        call(
            self.http.get(format!("{}{path}", self.url)),
            &self.approver_token,
        )
        .await
    }

    /// Returns the status and the text of any response.
    pub(super) async fn fetch(&self, path: &str) -> Result<(u16, String)> {
        let request = self.http.get(format!("{}{path}", self.url));
        let response = request.bearer_auth(&self.approver_token).send().await?;
        Ok((response.status().as_u16(), response.text().await?))
    }

    /// Returns the body of any response, as the holder of `token` gets it.
    pub(super) async fn get_as(&self, token: &str, path: &str) -> Result<String> {
        let request = self.http.get(format!("{}{path}", self.url));
        Ok(request.bearer_auth(token).send().await?.text().await?)
    }

    pub(super) async fn post(&self, path: &str, body: Value) -> Result<Reply> {
        call(
            self.http.post(format!("{}{path}", self.url)).json(&body),
            &self.approver_token,
        )
        .await
    }

    /// Performs the action at `path`. Equal bodies get the same idempotency key.
    pub(super) async fn perform(&self, path: &str, body: &Value) -> Result<Reply> {
        let request = self.http.post(format!("{}/v1/spaces/{path}", self.url));
        let request = request.header("Idempotency-Key", body.to_string());
        call(request.json(body), &self.approver_token).await
    }

    pub(super) async fn send(&self, write: &Write, mode: Mode) -> Result<Reply> {
        if write.operation == Operation::Forget {
            let Record { space, number } = write.record;
            let body = json!({"key": number.word(), "version": write.version});
            let path = format!("/v1/spaces/{space}/erasures");
            return self.post(&path, body).await;
        }

        let mut body = json!({"changes": [change_of(write)]});
        let mut path = if mode == Mode::DryRun {
            "dry-runs"
        } else {
            "writes"
        };
        if let Some(partner) = write.partner {
            body["parties"] = json!([partner.word()]);
            path = "proposals";
        }

        let token = if mode == Mode::Draft {
            &self.clerk_token
        } else {
            &self.approver_token
        };
        let request = self.http.post(format!("{}/v1/{path}", self.url));
        let mut reply = call(
            request.header("Idempotency-Key", &write.id).json(&body),
            token,
        )
        .await?;
        if reply.body["is_accepted"] == false {
            reply.outcome = Outcome::Refused(reply.body["problem"].to_string());
        }
        Ok(reply)
    }

    /// Returns the fields with markers that the desk's copy of the rulebook gives `space`, if it
    /// has that space.
    pub(super) async fn fields(&self, space: Space) -> Result<Option<BTreeSet<Field>>> {
        let body = self.get("/v1/rulebook").await?.body;
        let mut spaces = body["spaces"].as_array().into_iter().flatten();
        let Some(found) = spaces.find(|listed| listed["name"] == space.word()) else {
            return Ok(None);
        };

        let declared = found["fields"].as_array().into_iter().flatten();
        let names = declared.filter_map(|field| field["name"].as_str());
        Ok(Some(names.filter_map(|name| name.parse().ok()).collect()))
    }

    /// Returns the desk's own copy of a space, by whole keys.
    pub(super) async fn list(&self, space: Space, prefix: &str) -> Result<BTreeMap<String, View>> {
        let body = self.get(&format!("/v1/spaces/{space}/records")).await?.body;
        let mut rows = body["records"].clone();

        // The records outside a closed prefix must still be right.
        if body["code"] == "incomplete" {
            let partial = self
                .get(&format!("/v1/spaces/{space}/partial-records"))
                .await?;
            rows = partial.body["known_records"].clone();
        }

        let mut records = BTreeMap::new();
        for record in rows.as_array().into_iter().flatten() {
            let key = format!("{prefix}{}", record["key"].as_str().unwrap_or_default());
            let content = record["fields"].as_object().map(Content::of);
            records.insert(key, content.map_or(View::Hidden, View::Present));
        }
        Ok(records)
    }
}

pub(super) async fn token(
    ledger: &Ledger,
    company: Company,
    name: &str,
    rights: &str,
) -> Result<String> {
    let file = format!("{company}/{name}.token");
    if !Path::new(&file).exists() {
        let line = format!(
            "desk token add {name} {rights} --desk-dir {}",
            desk_dir(company)
        );
        let added = ledger.run_locally(company, &line).await?.success()?.json();
        fs::write(
            &file,
            added["token"]
                .as_str()
                .ok_or("`desk token add` has printed no token")?,
        )?;
    }
    Ok(fs::read_to_string(file)?)
}

fn change_of(write: &Write) -> Value {
    let mut change = json!({
        "action": write.operation,
        "space": write.record.space.word(),
        "key": write.record.number.word(),
        "version": write.version,
    });
    if write.slip == Some(Slip::OtherSpace) {
        change["space"] = json!(Space::Stock.word());
        change["key"] = json!(write.id);
    }
    if write.operation != Operation::Delete {
        change["fields"] = write.typed_fields().into();
    }
    if write.rewrites_erased() {
        // The model does not count erasures, so the desk must refuse this after a second one.
        change["erasures"] = 1.into();
    }
    if write.expected_holder.is_some() {
        change["expected"] = write.expected();
    }
    change
}

async fn call(request: RequestBuilder, token: &str) -> Result<Reply> {
    let response = request.bearer_auth(token).send().await?;
    let status = response.status().as_u16();
    let body: Value = response.json().await?;

    let outcome = match status {
        200..300 => Outcome::Done,
        429 | 500 | 503 => Outcome::Uncertain(body.to_string()),
        _ if body["code"] == "outcome_unknown" => Outcome::Uncertain(body.to_string()),
        _ => Outcome::Refused(body.to_string()),
    };
    Ok(Reply { outcome, body })
}
