//! Tests of the decisions, on small hand-made inputs.

mod current_reads;
mod recovery;
mod replay;
mod rotation;
mod save_barrier;
mod upgrade;
mod write_limits;
