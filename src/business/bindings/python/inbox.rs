//! Tells an event loop which of its calls have ended.
//!
//! The loop watches a socket. Only the first call that ends after a `drain` writes to it, so a
//! batch of writes wakes the loop once.

use std::io::{Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use pyo3::prelude::*;

/// The numbers of the calls that have ended. Its file descriptor is readable while there are any.
#[pyclass(frozen, module = "consortium._native")]
#[derive(Clone)]
pub(crate) struct Inbox(Arc<Shared>);

/// The socket holds one byte if `ended` has any number, and otherwise none.
struct Shared {
    ended: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

#[pymethods]
impl Inbox {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        Ok(Self(Arc::new(Shared {
            ended: Mutex::default(),
            reader,
            writer,
        })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    /// Removes and returns the numbers.
    fn drain(&self) -> PyResult<Vec<u64>> {
        let mut ended = self.ended();
        if !ended.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(std::mem::take(&mut *ended))
    }
}

impl Inbox {
    pub(crate) fn post(&self, number: u64) {
        let mut ended = self.ended();
        if ended.is_empty() {
            let written = (&self.0.writer).write_all(&[0]);
            written.expect("both ends are open, and the socket is empty");
        }
        ended.push(number);
    }

    fn ended(&self) -> MutexGuard<'_, Vec<u64>> {
        self.0.ended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
