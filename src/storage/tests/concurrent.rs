//! A log that one process reads while another one prunes it.

use super::*;

#[test]
fn a_follower_continues_after_a_file_that_is_recycled_while_it_reads_it() {
    // The second file must be larger than the follower's buffer.
    let options = Options {
        file_bytes: 2 << 20,
        ..SMALL
    };
    let dir = tempfile::tempdir().expect("a directory");
    let (mut log, _) =
        Log::open(dir.path(), STORE, options, crate::Reading::ALL, |_| {}).expect("opens");
    let mut last = log.end();
    while last.file < 3 {
        last = log.append(1, &vec![1; 100_000]).expect("fits");
    }
    log.sync().expect("syncs");

    let mut seen = Vec::new();
    let followed = Follower::read_only(dir.path(), STORE).advance(&mut |record| {
        if record.position.file == 2 && log.first_file() == 1 {
            log.prune(3).expect("prunes");
            assert!(log.pool().prepare().expect("the file is zeroed"));
        }
        seen.push(record.position);
        true
    });

    followed.expect("a pruned file is not damaged");
    assert!(seen.is_sorted_by(|earlier, later| earlier < later));
    assert_eq!(seen.last(), Some(&last));
}
