//! Runs small programs under the kernel.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::clock::pause;
use crate::{Process, Surroundings, simulate, suspend, traffic_digest};

const YEAR: Duration = Duration::from_hours(365 * 24);

#[test]
fn a_block_keeps_its_bytes_and_alignment_when_it_changes_size() {
    use std::alloc::{GlobalAlloc, Layout};

    for alignment in [1, 16, 128] {
        let mut layout = Layout::from_size_align(1, alignment).unwrap();
        // SAFETY: every call gets the block's present layout, and only written bytes are read.
        unsafe {
            let mut block = crate::Allocator.alloc_zeroed(layout);
            for (fill, size) in (0..).zip([16, 17, 65_536, 65_537, 200_000, 20, 3]) {
                block = crate::Allocator.realloc(block, layout, size);
                let kept = std::slice::from_raw_parts(block, size.min(layout.size()));
                assert!(kept.iter().all(|byte| *byte == fill));
                assert!(block.addr().is_multiple_of(alignment));

                block.write_bytes(fill + 1, size);
                layout = Layout::from_size_align(size, alignment).unwrap();
            }
            crate::Allocator.dealloc(block, layout);
        }
    }
}

#[test]
fn the_space_that_a_file_takes_depends_only_on_its_length() {
    let sparse = tempfile::tempfile().unwrap();
    sparse.set_len(100 * 512 + 1).unwrap();
    assert_eq!(simulate(1, || sparse.metadata().unwrap().blocks()), 101);
}

#[test]
fn a_seed_determines_the_order_of_threads_and_the_random_bytes() {
    let program = || {
        let order = &Mutex::new(Vec::new());
        thread::scope(|scope| {
            for number in 0..12 {
                scope.spawn(move || order.lock().unwrap().push(number));
            }
        });
        let order = order.lock().unwrap().clone();
        (order, RandomState::new().hash_one(0), SystemTime::now())
    };

    let first = simulate(1, program);
    let other = simulate(2, program);
    assert_eq!(first, simulate(1, program));
    assert_ne!(first.0, other.0);
    assert_ne!(first.1, other.1);
}

#[test]
fn a_wait_moves_both_virtual_clocks_and_a_suspension_only_the_date() {
    simulate(0, || {
        let began = Instant::now();
        let date = SystemTime::now();
        let (_sender, receiver) = mpsc::sync_channel::<()>(1);

        assert!(receiver.recv_timeout(YEAR).is_err());
        suspend(YEAR);
        assert_eq!(began.elapsed().as_secs(), YEAR.as_secs());
        assert_eq!(date.elapsed().unwrap().as_secs(), 2 * YEAR.as_secs());
    });
}

#[test]
fn sockets_connect_only_within_the_simulation() {
    let outside = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = outside.local_addr().unwrap();

    let exchange = async {
        assert!(TcpStream::connect(address).await.is_err());
        let listener = TcpListener::bind(address).await.unwrap();
        let mut client = TcpStream::connect(address).await.unwrap();
        let (mut server, peer) = listener.accept().await.unwrap();
        assert_eq!(peer, client.local_addr().unwrap());

        client.write_u8(7).await.unwrap();
        assert_eq!(server.read_u8().await.unwrap(), 7);
        assert_eq!(traffic_digest(), blake3::hash(&[7]).to_string());
    };
    simulate(0, || {
        tokio::runtime::Runtime::new().unwrap().block_on(exchange)
    });
}

#[test]
fn a_killed_process_stops_and_releases_its_locks() {
    let dir = tempfile::tempdir().unwrap();
    let output = dir.path().join("output");
    let lock = dir.path().join("lock");

    simulate(0, || {
        let ours = File::create(&lock).unwrap();
        let surroundings = Surroundings {
            variables: vec![("GREETING".into(), "hello".into())],
            stdout: File::create(dir.path().join("unused")).unwrap(),
            stderr: File::create(&output).unwrap(),
        };
        let process = Process::spawn(surroundings, move || {
            let theirs = File::open(lock).unwrap();
            theirs.lock().unwrap();
            loop {
                let greeting = std::env::var("GREETING").unwrap();
                std::io::stderr().write_all(greeting.as_bytes()).unwrap();
                pause(YEAR);
            }
        });

        pause(YEAR / 2);
        assert!(ours.try_lock().is_err());
        assert_eq!(process.exit_code(), None);

        process.kill();
        pause(YEAR);
        assert!(ours.try_lock().is_ok());
        assert_eq!(fs::read_to_string(&output).unwrap(), "hello");
    });
}
