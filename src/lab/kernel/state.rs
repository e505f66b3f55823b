//! The state of one simulation, which its threads share.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::os::fd::RawFd;
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use crate::clock::FIRST_DATE;
use crate::files::Descriptor;
use crate::process::ProcessState;
use crate::random::Random;
use crate::scheduler::Scheduler;
use crate::sockets::Network;

pub(crate) struct Kernel {
    pub(crate) scheduler: Scheduler,
    pub(crate) entropy: Random,
    /// The wall clock's time since the Unix epoch, minus the monotonic clock's time.
    pub(crate) wall_offset: Duration,
    pub(crate) processes: Vec<ProcessState>,
    pub(crate) descriptors: BTreeMap<RawFd, Descriptor>,
    pub(crate) network: Network,
}

/// A kernel is never freed, because the threads of killed processes never end.
pub(crate) type KernelRef = &'static Mutex<Kernel>;

thread_local! {
    /// It has no destructor, so it can still be read while a thread is ending.
    pub(crate) static KERNEL: Cell<Option<KernelRef>> = const { Cell::new(None) };
}

pub(crate) fn is_simulated() -> bool {
    KERNEL.get().is_some()
}

/// Calls `access` with this thread's kernel. Meanwhile, the thread uses the real C library.
pub(crate) fn with_kernel<T>(access: impl FnOnce(&mut Kernel) -> T) -> T {
    let kernel = KERNEL.take().expect("this thread is simulated");
    let result = access(&mut kernel.try_lock().expect("only one thread runs at a time"));
    KERNEL.set(Some(kernel));
    result
}

/// Runs `main`, and all threads that it starts, under the control of `seed`.
///
/// Threads that are still alive when it returns never run again. Libraries keep counters in static
/// variables, so a large program repeats exactly only in the first simulation of a process.
pub fn simulate<T: Send>(seed: u64, main: impl FnOnce() -> T + Send) -> T {
    let run = || {
        stay_on_this_processor();
        let kernel = Kernel {
            scheduler: Scheduler::new(Random::new(seed, "schedule")),
            entropy: Random::new(seed, "entropy"),
            wall_offset: FIRST_DATE,
            processes: vec![ProcessState::default()],
            descriptors: BTreeMap::new(),
            network: Network::new(),
        };
        KERNEL.set(Some(Box::leak(Box::new(Mutex::new(kernel)))));

        let date = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let expected = with_kernel(|kernel| kernel.date());
        assert_eq!(date, expected, "the linker must prefer our functions");

        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(main));
        KERNEL.set(None);
        result
    };

    // A new thread has not drawn the random keys of its hash maps yet.
    let result = std::thread::scope(|scope| {
        let thread = crate::process::main_thread().spawn_scoped(scope, run);
        thread.expect("a thread starts").join().flatten()
    });
    result.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

/// Makes a switch between threads cheap, and shows the programs one processor on every machine.
fn stay_on_this_processor() {
    // SAFETY: zeros are valid for both structs, and the calls only read them.
    unsafe {
        let mut processors: libc::cpu_set_t = std::mem::zeroed();
        libc::CPU_SET(libc::sched_getcpu().max(0) as usize, &mut processors);
        libc::sched_setaffinity(0, size_of_val(&processors), &processors);

        // Under this policy, a woken thread does not interrupt the one that is about to sleep.
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &std::mem::zeroed());
    }

    // Since version 6.17, Linux sizes a process's table of waiting threads by the number of
    // processors, which is too small for hundreds of threads. Earlier versions reject this call.
    const PR_FUTEX_HASH: libc::c_int = 78;
    const SET_SLOTS: libc::c_ulong = 1;
    const SLOTS: libc::c_ulong = 4096;
    const UNUSED: libc::c_ulong = 0;
    // SAFETY: no argument is a pointer.
    unsafe { libc::prctl(PR_FUTEX_HASH, SET_SLOTS, SLOTS, UNUSED, UNUSED) };
}
