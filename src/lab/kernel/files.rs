//! Tracks which process has each open file, and keeps real time out of the calls on files.

use std::io;
use std::os::fd::RawFd;
use std::time::Duration;

use libc::{c_char, c_int, c_long, c_uint, c_void, iovec, mode_t, size_t, ssize_t};

use crate::clock::{pause, to_timespec};
use crate::state::{Kernel, with_kernel};

/// How often a thread tries again to lock a file.
const LOCK_POLL: Duration = Duration::from_millis(1);
/// The unit of `stx_blocks`.
const BLOCK_BYTES: u64 = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    ReadFile,
    WrittenFile,
    Stream,
    Datagrams,
}

pub(crate) struct Descriptor {
    pub(crate) owner: usize,
    kind: Kind,
}

/// Records that the running process has opened `fd`, unless the call has failed, and returns `fd`.
pub(crate) fn opened(fd: RawFd, kind: Kind) -> RawFd {
    if fd >= 0 {
        with_kernel(|kernel| {
            let owner = kernel.scheduler.running.process;
            kernel.descriptors.insert(fd, Descriptor { owner, kind });
        });
    }
    fd
}

pub(crate) fn kind_of(fd: RawFd) -> Option<Kind> {
    with_kernel(|kernel| Some(kernel.descriptors.get(&fd)?.kind))
}

impl Kernel {
    /// # Safety
    ///
    /// Nobody may use `fd` again.
    pub(crate) unsafe fn close(&mut self, fd: RawFd) -> c_int {
        // Programs compare a file's modification time with their clock.
        let descriptor = self.descriptors.remove(&fd);
        if descriptor.is_some_and(|descriptor| descriptor.kind == Kind::WrittenFile) {
            let times = [to_timespec(self.date()); 2];
            // SAFETY: the call reads two times.
            unsafe { libc::futimens(fd, times.as_ptr()) };
        }

        // SAFETY: the caller has given the descriptor up.
        unsafe { real::close(fd) }
    }
}

interpose! {
    fn open64(path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
        let is_read_only = flags & libc::O_ACCMODE == libc::O_RDONLY;
        let kind = if is_read_only { Kind::ReadFile } else { Kind::WrittenFile };
        opened(real::open64(path, flags, mode), kind)
    }

    fn close(fd: c_int) -> c_int {
        with_kernel(|kernel| kernel.close(fd))
    }

    fn fcntl(fd: c_int, command: c_int, argument: c_long) -> c_int {
        let result = real::fcntl(fd, command, argument);
        match kind_of(fd) {
            Some(kind) if command == libc::F_DUPFD_CLOEXEC => opened(result, kind),
            _ => result,
        }
    }

    fn flock(fd: c_int, operation: c_int) -> c_int {
        let may_wait = operation & libc::LOCK_NB == 0;
        while real::flock(fd, operation | libc::LOCK_NB) != 0 {
            if !may_wait || io::Error::last_os_error().kind() != io::ErrorKind::WouldBlock {
                return -1;
            }
            pause(LOCK_POLL);
        }
        0
    }

    fn write(fd: c_int, bytes: *const c_void, length: size_t) -> ssize_t {
        let part = iovec { iov_base: bytes.cast_mut(), iov_len: length };
        writev(fd, &part, 1)
    }

    fn writev(fd: c_int, parts: *const iovec, count: c_int) -> ssize_t {
        if kind_of(fd) == Some(Kind::Stream) {
            for part in std::slice::from_raw_parts(parts, count as usize) {
                crate::sockets::record(part.iov_base, part.iov_len);
            }
        }
        real::writev(with_kernel(|kernel| kernel.redirect(fd)), parts, count)
    }

    // The space that a file takes depends on when and where the system writes it to the disk, and
    // members report it in their status.
    fn statx(
        dir: c_int,
        path: *const c_char,
        flags: c_int,
        mask: c_uint,
        status: *mut libc::statx,
    ) -> c_int {
        let result = real::statx(dir, path, flags, mask, status);
        if result == 0 {
            let status = &mut *status;
            let is_file = mode_t::from(status.stx_mode) & libc::S_IFMT == libc::S_IFREG;
            status.stx_blocks = if is_file { status.stx_size.div_ceil(BLOCK_BYTES) } else { 0 };
        }
        result
    }

    // Simulated processes are killed, but their machines never lose power.
    fn fsync(fd: c_int) -> c_int {
        0
    }

    fn fdatasync(fd: c_int) -> c_int {
        0
    }
}
