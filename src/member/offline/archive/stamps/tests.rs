//! Tests the chains of stamps against `openssl ts`, on an archive with extents of seven blocks.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use consortium_blocks::BlockRef;
use consortium_crypto::Digest;
use consortium_datadir::testing::{World, block_at};
use consortium_replica::Record;
use consortium_storage::{Access, Objects};
use consortium_timestamps::testing::{Authority as Server, Profile, roots_of};

use super::statement::{Renewal, Span, StampId, Statement};
use super::stored::{Stamp, Stamps};
use super::*;
use crate::archive::tests::open;
use crate::archive::{Archiver, Kind, name};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;

fn now() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs()
}

fn server(days: i32) -> Arc<Server> {
    Server::new(Profile {
        days,
        ..Profile::default()
    })
}

fn authority(server: &Arc<Server>) -> Authority {
    Authority::new(&server.serve(), Some(roots_of(&[server]))).unwrap()
}

/// Returns a policy that accepts any delay, `days` from now.
fn trusting(servers: &[&Server], days: u64) -> Policy {
    Policy {
        roots: roots_of(servers),
        delay_max: Duration::MAX,
        now_seconds: now() + days * DAY,
    }
}

/// A member with 40 blocks, an observer with the first 20 of them, and their archive.
struct Ledger {
    world: World,
    story: Vec<Record>,
    observer: PathBuf,
}

impl Ledger {
    fn new() -> Self {
        let world = World::new();
        let story = world.story(40);
        world.write_log(&story);
        let observer = world.observe(&story[..block_at(&story, 21)]);
        Self {
            world,
            story,
            observer,
        }
    }

    fn objects(&self) -> Objects {
        let path = self.world.folder.path().join("archive");
        Objects::open(path.to_str().unwrap(), Access::Write).unwrap()
    }

    fn archive(&self, dir: &Path) -> Archiver {
        let mut archiver = open(dir, self.objects());
        archiver.round(&mut |_, _| {}).unwrap();
        archiver
    }

    /// Archives from `dir`, and returns a continuous stamper for it.
    fn stamper(&self, dir: &Path, server: &Arc<Server>) -> Stamper {
        let mut stamper = Stamper::open(dir, self.objects(), authority(server), true).unwrap();
        stamper.follow(&self.archive(dir));
        stamper
    }

    fn header(&self, height: u64) -> &consortium_blocks::Header {
        let Record::Block(block) = &self.story[block_at(&self.story, height)] else {
            panic!("a block");
        };
        &block.header
    }

    fn coverage(&self, height: u64, policy: &Policy) -> Coverage {
        let digest = self.header(height).digest();
        let genesis = &self.world.genesis;
        covering_stamp(
            &self.objects(),
            genesis,
            Height(height),
            digest,
            Some(policy),
        )
        .unwrap()
    }

    /// Returns the name of the stamp that covers `height`, which must be in force.
    fn stamped_by(&self, height: u64, policy: &Policy) -> String {
        let coverage = self.coverage(height, policy);
        let Coverage::Stamped(stamp) = coverage else {
            panic!("block {height}: {coverage:?}");
        };
        stamp.object
    }

    fn audit(&self, policy: Option<&Policy>) -> Audit {
        let verified = BlockRef {
            height: Height(40),
            digest: self.header(40).digest(),
        };
        audit_stamps(&self.objects(), &self.world.genesis, verified, policy).unwrap()
    }

    /// Stores a changed copy of the newest stamp, as anyone with write access could.
    fn forge(&self, server: &Arc<Server>, change: impl FnOnce(&mut Stamp)) {
        let objects = self.objects();
        let stamps = Stamps::list(&objects, self.world.genesis.chain()).unwrap();
        let mut stamp = stamps.read(stamps.ids.last().unwrap()).unwrap().unwrap();
        change(&mut stamp);

        let text = stamp.statement.to_string();
        stamp.token = authority(server).stamp(text.as_bytes()).unwrap();
        stamp.id.heights = stamp.statement.heights();
        stamps.write(&stamp).unwrap();
    }
}

fn response_of(stamp: &Newest) -> String {
    stamp.object.replace(".txt", ".tsr")
}

/// Returns an archived ledger, an authority, and the member's stamper, which has no stamp yet.
fn member_stamper() -> (Ledger, Arc<Server>, Stamper) {
    let ledger = Ledger::new();
    let server = server(365);
    let stamper = ledger.stamper(&ledger.world.member(), &server);
    (ledger, server, stamper)
}

#[test]
fn a_stamp_follows_every_hour_and_covers_the_new_blocks() {
    let (ledger, server) = (Ledger::new(), server(365));
    let policy = trusting(&[&server], 0);
    let member = ledger.world.member();

    let mut stamper = Stamper::open(&member, ledger.objects(), authority(&server), true).unwrap();
    stamper.follow(&ledger.archive(&ledger.observer));
    let first = stamper.stamp(now(), false).unwrap();
    assert_eq!(first.height, Height(20));

    // Neither a restart nor new blocks cause a stamp before the hour is over.
    let stamper = ledger.stamper(&member, &server);
    assert_eq!(
        stamper.stamp(first.time_seconds + HOUR - 1, false).unwrap(),
        first
    );
    let pending = Coverage::Pending { rejected: None };
    assert_eq!(ledger.coverage(21, &policy), pending);

    let second = stamper.stamp(first.time_seconds + HOUR, false).unwrap();
    let idle = stamper.stamp(second.time_seconds + HOUR, false).unwrap();
    assert!(idle.object.ends_with("/0000000003-0-0.txt"), "{idle:?}");

    // Block 20 was stamped in the tail, and is in an extent now.
    for (height, stamp) in [(1, &first), (20, &first), (21, &second), (40, &second)] {
        assert_eq!(ledger.stamped_by(height, &policy), stamp.object);
    }
    let audit = ledger.audit(Some(&policy));
    assert_eq!((audit.stamps, audit.trusted), (3, 3));
    assert_eq!(audit.height, Some(Height(40)));
    assert_eq!((audit.faults, audit.warnings), (vec![], vec![]));
}

#[test]
fn a_backlog_is_stamped_after_the_new_blocks_and_a_gap_once_it_is_filled() {
    let (ledger, server, mut stamper) = member_stamper();
    let policy = trusting(&[&server], 0);
    stamper.extents_max = 3;

    let objects = ledger.objects();
    let lost = name(
        &ledger.world.genesis.chain(),
        Kind::Extent,
        Height(8),
        Height(14),
    );
    let bytes = objects.get(&lost, 1 << 20).unwrap();
    objects.remove(&lost).unwrap();

    let first = stamper.stamp(now(), false).unwrap();
    let second = stamper.stamp(now(), first.has_backlog).unwrap();
    assert!(first.has_backlog && !second.has_backlog);
    let text = objects.get(&second.object, 1 << 20).unwrap();
    let gap = Span { first: 8, last: 14 };
    assert_eq!(Statement::parse(&text).unwrap().unstamped, [gap]);

    objects.create(&lost, bytes).unwrap();
    assert_eq!(
        ledger.coverage(9, &policy),
        Coverage::Pending { rejected: None }
    );
    let third = stamper.stamp(now() + HOUR, false).unwrap();
    for (height, stamp) in [
        (40, &first),
        (22, &first),
        (21, &second),
        (1, &second),
        (9, &third),
    ] {
        assert_eq!(ledger.stamped_by(height, &policy), stamp.object);
    }
}

#[test]
fn a_stamp_from_another_authority_proves_nothing() {
    let (ledger, ours, theirs) = (Ledger::new(), server(365), server(365));
    let member = ledger.world.member();
    ledger
        .stamper(&member, &theirs)
        .stamp(now(), false)
        .unwrap();

    let policy = trusting(&[&ours], 0);
    let Coverage::Pending { rejected } = ledger.coverage(5, &policy) else {
        panic!("the stamp must not count");
    };
    assert!(rejected.unwrap().contains("its authority is not trusted"));
    let audit = ledger.audit(Some(&policy));
    assert_eq!((audit.stamps, audit.trusted, audit.height), (1, 0, None));

    // It does not keep the member from stamping, and neither does an invented successor.
    let stamper = ledger.stamper(&member, &ours);
    let real = stamper.stamp(now(), false).unwrap();
    assert_eq!(ledger.stamped_by(5, &policy), real.object);
    ledger.forge(&theirs, |stamp| {
        stamp.id.number += 1;
        stamp.statement.height = 1 << 40;
    });
    let next = stamper.stamp(now() + HOUR, false).unwrap();
    assert!(next.object.ends_with("/0000000004-0-0.txt"), "{next:?}");
}

#[test]
fn the_stamps_of_one_history_do_not_cover_another() {
    let (ledger, server, stamper) = member_stamper();
    let policy = trusting(&[&server], 0);
    let real = stamper.stamp(now(), false).unwrap();

    let (objects, genesis) = (ledger.objects(), &ledger.world.genesis);
    let other = covering_stamp(&objects, genesis, Height(5), Digest::ZERO, Some(&policy));
    assert!(matches!(other, Ok(Coverage::Missing { .. })), "{other:?}");

    // This is what remains if a forger replaces the blocks and keeps the stamps.
    ledger.forge(&server, |stamp| {
        stamp.id.number += 1;
        stamp.statement.blocks[0].sha256 = Digest::ZERO;
    });
    objects.remove(&response_of(&real)).unwrap();
    let Coverage::Missing { rejected } = ledger.coverage(5, &policy) else {
        panic!("the stamp must not count");
    };
    assert!(
        rejected
            .unwrap()
            .ends_with("other blocks than the archive has")
    );
    let faults = ledger.audit(None).faults;
    assert_eq!(
        faults[0].what,
        "it covers other blocks 1 to 7 than the archive"
    );
}

#[test]
fn a_block_must_be_stamped_soon_after_its_own_time() {
    let (ledger, server, stamper) = member_stamper();

    let strict = Policy {
        delay_max: Duration::ZERO,
        ..trusting(&[&server], 1)
    };
    assert_eq!(
        ledger.coverage(5, &strict),
        Coverage::Missing { rejected: None }
    );
    assert_eq!(ledger.audit(Some(&strict)).late, [Height(1)]);

    stamper.stamp(now(), false).unwrap();
    assert!(matches!(ledger.coverage(5, &strict), Coverage::Late(_)));
    assert_eq!(ledger.audit(Some(&strict)).late, [Height(1)]);

    let generous = Policy {
        delay_max: Duration::from_secs(now() + HOUR - ledger.header(1).timestamp_us / 1_000_000),
        ..strict
    };
    assert!(ledger.audit(Some(&generous)).late.is_empty());
}

#[test]
fn the_audit_rejects_an_old_gap_and_stamps_of_another_chain() {
    let (ledger, server, stamper) = member_stamper();
    let genesis = &ledger.world.genesis;
    stamper.stamp(now(), false).unwrap();

    // The stamp was just in time for the first block, and much more time has passed since.
    let age_seconds = now() - ledger.header(1).timestamp_us / 1_000_000;
    let policy = Policy {
        delay_max: Duration::from_secs(age_seconds + HOUR),
        ..trusting(&[&server], 100)
    };
    let audit = ledger.audit(Some(&policy));
    assert_eq!((audit.late, audit.foreign), (Vec::new(), None));

    for height in [Height(38), Height(40)] {
        let digest = Digest::ZERO;
        let forged = BlockRef { height, digest };
        let audit = audit_stamps(&ledger.objects(), genesis, forged, Some(&policy));
        assert_eq!(audit.unwrap().foreign, Some(height));
    }

    let extent = name(&genesis.chain(), Kind::Extent, Height(8), Height(14));
    ledger.objects().remove(&extent).unwrap();
    assert_eq!(ledger.audit(Some(&policy)).late, [Height(8)]);

    let much_later = Policy {
        now_seconds: now() + 2 * policy.delay_max.as_secs(),
        ..policy
    };
    let warnings = ledger.audit(Some(&much_later)).warnings;
    let is_pause = |warning: &String| warning.contains("no trusted stamp between");
    assert!(warnings.iter().any(is_pause), "{warnings:?}");
}

#[test]
fn a_stamp_outlasts_its_certificate_only_if_it_is_renewed() {
    // Each signer's own certificate lasts for a year, but its issuer's expires sooner.
    let [brief, lasting] = [1, 100].map(|issuer_days| {
        Server::new(Profile {
            issuer_days,
            ..Profile::default()
        })
    });
    let ledger = Ledger::new();
    let later = trusting(&[&brief, &lasting], 10);

    // The observer stamps under the old authority, and then leaves.
    let stamper = ledger.stamper(&ledger.observer, &brief);
    let all = [0; 6].map(|_| stamper.stamp(now() + HOUR, false).unwrap());
    assert!(matches!(ledger.coverage(5, &later), Coverage::Lapsed(_)));
    assert!(ledger.audit(Some(&later)).warnings[0].contains("not renewed"));

    // The member's stamp has no blocks here, so it can only help by renewing.
    let member = ledger.world.member();
    let renewer = Stamper::open(&member, ledger.objects(), authority(&lasting), true).unwrap();
    renewer.stamp(now(), false).unwrap();
    assert_eq!(ledger.stamped_by(5, &later), all[0].object);
    assert!(ledger.audit(Some(&later)).warnings.is_empty());

    for policy in [trusting(&[&brief], 10), trusting(&[&brief, &lasting], 200)] {
        assert!(matches!(ledger.coverage(5, &policy), Coverage::Lapsed(_)));
    }

    // The path leads through the stamps 6, 4, 2 and 1.
    ledger.objects().remove(&response_of(&all[2])).unwrap();
    assert_eq!(ledger.stamped_by(5, &later), all[0].object);
    ledger.objects().remove(&response_of(&all[3])).unwrap();
    assert!(matches!(ledger.coverage(5, &later), Coverage::Lapsed(_)));
}

#[test]
fn the_audit_finds_changed_and_missing_stamps_and_blocks() {
    let (ledger, server, stamper) = member_stamper();

    let [first, _] = [0; 2].map(|_| stamper.stamp(now() + HOUR, false).unwrap());

    let objects = ledger.objects();
    let text = objects.get(&first.object, 1 << 20).unwrap();
    let changed = str::from_utf8(&text)
        .unwrap()
        .replace("height 40", "height 41");
    let again = authority(&server).stamp(&text).unwrap().response().to_vec();
    let tail = crate::archive::tail(&ledger.world.genesis.chain());

    for (object, bytes, want) in [
        (first.object.clone(), Some(changed.into()), "for other data"),
        (first.object.clone(), None, "it is missing or too long"),
        (response_of(&first), Some(again), "its response has changed"),
        (response_of(&first), None, "it is missing, although"),
        (tail, None, "the archive lacks the blocks 36 to 40"),
    ] {
        let original = objects.get(&object, 1 << 20).unwrap();
        match bytes {
            Some(bytes) => objects.replace(&object, bytes.into()).unwrap(),
            None => objects.remove(&object).unwrap(),
        }

        let faults = ledger.audit(None).faults;
        assert_eq!(faults.len(), 1, "{want}: {faults:?}");
        assert!(faults[0].what.contains(want), "{faults:?}");
        assert_eq!(faults[0].file, first.object);
        objects.replace(&object, original).unwrap();
    }
}

#[test]
fn an_authority_that_fails_leaves_no_stamp_and_reveals_no_password() {
    let (ledger, ours, theirs) = (Ledger::new(), server(365), server(365));
    let url = ours.serve();
    let member = ledger.world.member();

    for (url, trusted, is_down, want) in [
        (url.clone(), &ours, true, "it responded with 503"),
        (
            url.replace("cret", "cret2"),
            &ours,
            false,
            "it responded with 401",
        ),
        (url.clone(), &theirs, false, "its authority is not trusted"),
    ] {
        ours.set_down(is_down);
        let authority = Authority::new(&url, Some(roots_of(&[trusted]))).unwrap();
        let stamper = Stamper::open(&member, ledger.objects(), authority, true).unwrap();
        let error = stamper.stamp(now(), false).unwrap_err().to_string();
        assert!(error.contains(want) && !error.contains("cret"), "{error}");
    }
    assert_eq!(ledger.audit(None).stamps, 0);
}

#[test]
fn an_authority_can_ask_for_a_pause() {
    let server = server(365);
    server.set_down(true);
    let error = authority(&server).stamp(b"any").unwrap_err();
    assert_eq!(Pace::default().pause(&Err(error), 0).as_secs(), 2 * HOUR);
}

#[test]
fn a_token_that_no_reader_would_accept_is_rejected_even_without_roots() {
    let weak = Server::new(Profile {
        key: "ec -pkeyopt ec_paramgen_curve:P-192",
        ..Profile::default()
    });
    let result = Authority::new(&weak.serve(), None).unwrap().stamp(b"any");
    assert!(matches!(result, Err(StampError::Token(_))), "{result:?}");
}

#[test]
fn a_member_does_not_stamp_an_archive_that_lacks_its_newest_block() {
    let (ledger, _server, stamper) = member_stamper();

    let tail = crate::archive::tail(&ledger.world.genesis.chain());
    ledger.objects().remove(&tail).unwrap();

    let result = stamper.stamp(now(), false);
    let is_refused = matches!(result, Err(StampError::Differs { height: Height(40) }));
    assert!(is_refused, "{result:?}");
}

#[test]
fn ten_years_of_stamps_are_linked_by_short_paths() {
    const STAMPS: u64 = 87_660;
    let id = |number| StampId {
        writer: "a".into(),
        number,
        heights: Span::default(),
    };

    // The renewals of each stamp, by its number.
    let mut renewals = vec![Vec::new(), Vec::new()];
    for number in 1..STAMPS {
        let mut next = renewals[number as usize].clone();
        let (id, sha256) = (id(number), Digest::ZERO);
        renewal::push_renewal(&mut next, Renewal { id, sha256 });
        assert!(next.len() <= 17);
        renewals.push(next);
    }

    for target in (1..STAMPS).step_by(97) {
        let next = |number: &u64| renewal::nearest(&renewals[*number as usize], &id(target));
        let path = std::iter::successors(Some(STAMPS), |number| Some(next(number)?.id.number));
        let path = Vec::from_iter(path);
        assert_eq!(path.last(), Some(&target));
        assert!(path.len() <= 18, "{path:?}");
    }
}

#[test]
fn a_statement_has_exactly_one_spelling() {
    let text = include_str!("../../../../../tests/golden/stamp.txt");
    assert_eq!(Statement::parse(text.as_bytes()).unwrap().to_string(), text);

    for (from, to) in [
        ("stamp 1", "stamp 2"),
        ("\n", "\r\n"),
        ("height 2100", "height 02100"),
        ("height 2100", "height 2099"),
        ("height 2100", "height 9223372036854775808"),
        ("blocks 2049", "blocks 2048"),
        ("blocks 1025", "blocks 1024"),
        ("unstamped 1 ", "unstamped 0 "),
        ("bob/", "../"),
        ("0000000012", "12"),
    ] {
        assert!(text.contains(from), "{from}");
        assert_eq!(
            Statement::parse(text.replace(from, to).as_bytes()),
            None,
            "{to}"
        );
    }
}
