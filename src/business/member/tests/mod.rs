//! Tests of a member together with `records`.

mod forgettable;
mod pages;
mod scopes;
