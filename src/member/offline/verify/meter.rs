//! Adds up the progress of the steps of one verification.

use std::cell::{Cell, RefCell};

/// The number of bytes between two reports.
const REPORT_BYTES: u64 = 1 << 20;

/// Reports the number of bytes processed, and an estimate of their total.
pub(super) struct Meter<'a> {
    report: RefCell<&'a mut dyn FnMut(u64, u64)>,
    done: Cell<u64>,
    total: u64,
}

impl<'a> Meter<'a> {
    pub(super) fn new(total: u64, report: &'a mut dyn FnMut(u64, u64)) -> Self {
        Self {
            report: RefCell::new(report),
            done: Cell::new(0),
            total,
        }
    }

    /// Counts `bytes` more.
    pub(super) fn add(&self, bytes: u64) {
        let before = self.done.get();
        let done = before + bytes;
        self.done.set(done);

        if before / REPORT_BYTES < done / REPORT_BYTES {
            self.report.borrow_mut()(done.min(self.total), self.total);
        }
    }

    /// Reports the end, even if the total was estimated too high.
    pub(super) fn finish(&self) {
        self.report.borrow_mut()(self.total, self.total);
    }
}

/// Receives the number of bytes that a step has just processed.
pub(super) type OnBytes<'a> = &'a dyn Fn(u64);
