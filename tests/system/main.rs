//! Tests that run the built program from outside, as an operator or a client would.
//!
//! They share one binary, because linking the library takes longer than most of them run. To run
//! one module, name it: `cargo test --test system archive::`.

mod access;
mod agreements;
mod archive;
mod auditing;
mod browser;
mod changes;
mod chaos;
mod checkpoints;
mod cli;
mod client;
mod clocks;
mod closing;
mod confidential;
mod configuration;
mod credentials;
mod credits;
mod deliver;
mod desk;
mod docs;
mod documents;
mod engines;
mod entries;
mod forgetting;
mod forks;
mod founding;
mod frozen;
mod generated;
mod http;
mod ids;
mod import;
mod javascript;
mod keeping;
mod kubernetes;
mod life;
mod lost_books;
mod monitoring;
mod observers;
mod operations;
mod overlay;
mod packages;
mod private_fields;
mod production;
mod protected_keys;
mod proved;
mod python;
mod quotas;
mod reading;
mod records;
mod recovery;
mod refusals;
mod rejoin;
mod restore;
mod rights;
mod rotation;
mod rulebook;
mod rules;
mod signers;
mod slips;
mod standing;
mod succession;
mod updates;
mod upgrade;
mod upkeep;
mod verbs;
mod views;

#[path = "../checkers/mod.rs"]
mod checkers;
#[path = "../support/excerpt.rs"]
mod excerpt;
#[path = "../support/history.rs"]
mod history;
#[path = "../support/judge.rs"]
mod judge;
#[path = "../support/load.rs"]
mod load;
#[expect(dead_code, reason = "the campaigns use the rest")]
#[path = "../support/members.rs"]
mod members;
#[path = "../support/node.rs"]
mod node;
#[path = "../support/proxy.rs"]
mod proxy;
#[path = "../support/rotating.rs"]
mod rotating;
#[path = "../support/stores.rs"]
mod stores;
#[path = "../support/mod.rs"]
mod support;
mod wrong_clock;
