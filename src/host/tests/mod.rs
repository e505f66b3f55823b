//! Tests of the decisions, on small hand-made inputs.

mod recovery;
mod save_barrier;
mod upgrade;
