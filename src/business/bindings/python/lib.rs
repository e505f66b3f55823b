//! The module `consortium._native`, through which the Python client calls the Rust client.
//!
//! It only converts values and waits. `consortium-bindings` defines the calls, and
//! `clients/python/consortium/_native.pyi` has the types of this module.
//!
//! No thread of the runtime touches the interpreter. Such threads therefore never wait for the
//! global interpreter lock, and Python can exit while calls are in progress.
//!
//! Invariants:
//! - A forked process never uses or frees an object of its parent. Enforced by `ProcessLocal`.

mod call;
mod inbox;
mod process;
mod value;

/// The Rust client. Use it through the package `consortium`.
#[pyo3::pymodule(name = "_native")]
mod native {
    #[pymodule_export]
    use crate::call::{Call, call_now};
    #[pymodule_export]
    use crate::inbox::Inbox;
    #[pymodule_export]
    use crate::value::{Failure, Handle};
}
