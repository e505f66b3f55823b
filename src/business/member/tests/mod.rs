//! Tests of a member together with `records`.

mod departure;
mod forgettable;
mod pages;
mod scopes;
