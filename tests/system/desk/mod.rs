//! The desk, as its callers see it over HTTP. `tests/browser/desk.mjs` tests its page.

mod actions;
mod agreements;
mod answers;
mod bills;
mod closed_totals;
mod closing;
mod computed;
mod erasure;
mod events;
mod figures;
mod mail;
mod once;
mod partners;
mod programs;
mod records;
mod restart;
mod rights;
mod routes;
mod sign_in;
mod tasks;
mod two_people;
mod world;
mod write_requests;
