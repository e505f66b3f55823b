//! Formats are frozen, readers are strict, and a proof that was changed does not hold.

mod evidence;
mod forms;
mod golden;
mod proofs;
mod replay;
mod rules;
mod view_chain;
