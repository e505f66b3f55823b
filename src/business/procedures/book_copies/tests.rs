//! Follows one book on a real member: it is lost, missed, rebuilt from blocks and served again.

use std::fs;
use std::path::Path;

use consortium_books::{
    Absence, Archive, Book, Books, Rebuilt, ReplayedClosings, locations, rebuild_book,
};
use consortium_client::AskError;
use consortium_datadir::keys;
use consortium_offline::{Archiver, VerifyArchive, audit_archive};
use consortium_records::{Operation, Query, Range, Rules, Transaction, Who};
use consortium_storage::{Access, Objects};
use consortium_testing::until_async;
use tokio::task::block_in_place;

use super::*;
use crate::ledger::{Clients, QUICK};
use crate::testing::{APPLICATION, TestLedger, client_of, execute};

struct Scene {
    ledger: Ledger,
    running: TestLedger,
}

fn open(path: &Path) -> Objects {
    Objects::open(path.to_str().unwrap(), Access::Write).unwrap()
}

impl Scene {
    async fn execute(&self, operation: Operation) {
        execute(&self.running, 0, operation).await;
    }

    /// Makes blocks until the only closing has `phase`, or with `None` until there is none.
    async fn until_phase(&self, phase: Option<Phase>) -> Option<Closing> {
        until_async("a phase of the closing", async || {
            self.execute(Operation::Transact(Transaction::default().delete("tick")))
                .await;
            let scan = Scan::start(&self.ledger).await.unwrap();
            let page = scan.first(Query::Closings(Range::of(""))).await.unwrap();
            let closing = page.unwrap().answer.closings.pop();
            (closing.as_ref().map(|closing| closing.phase) == phase).then_some(closing)
        })
        .await
    }

    async fn until_warned(&self, text: &str, is_warned: bool) {
        until_async("a change of the warnings", async || {
            let details = self.ledger.apis()[0].status_details(QUICK).await.ok()?;
            let is_found = details
                .warnings
                .iter()
                .any(|warning| warning.contains(text));
            (is_found == is_warned).then_some(())
        })
        .await;
    }

    /// Archives all blocks so far to the directory `blocks`.
    async fn archive(&self) {
        let status = self.ledger.apis()[0].status(QUICK).await.unwrap();
        until_async("an archive with all blocks", async || {
            let round = block_in_place(|| {
                let objects = open(&self.running.path("blocks"));
                let mut archiver = Archiver::open(&self.running.dir(0), objects).unwrap();
                archiver.round(&mut |_, _| {}).unwrap()
            });
            (round.height >= status.tip.height).then_some(())
        })
        .await;
    }

    /// Rebuilds the book from `blocks`. The caller has learned that `p/erased` is erased.
    fn rebuild(&self, closing: &Closing, target: &Books) -> Rebuilt {
        block_in_place(|| {
            let url = self.running.path("blocks").display().to_string();
            let genesis = self.ledger.need_genesis().unwrap().clone();
            let archive = Archive::open(&url, genesis, &self.running.genesis_file()).unwrap();
            let is_erased = |key: &[u8]| key == b"p/erased";
            rebuild_book(&archive, closing, target, &is_erased, &mut |_, _| {}).unwrap()
        })
    }

    /// Returns why the archive in the directory `name` lacks each book.
    fn absences(&self, name: &str) -> Vec<Absence> {
        block_in_place(|| {
            let path = self.running.path(name);
            let genesis = self.ledger.need_genesis().unwrap();
            let objects = &open(&path);
            let options = VerifyArchive {
                objects,
                genesis: genesis.clone(),
                document: &self.running.genesis_file(),
                progress: &mut |_, _| {},
            };

            let closings = ReplayedClosings::of(&audit_archive(options).unwrap()).unwrap();
            let absent = closings.absent_books(objects, &Books::new(open(&path)), genesis);
            absent.unwrap().iter().map(|book| book.absence).collect()
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_lost_book_is_rebuilt_from_blocks_without_its_erased_values() {
    let running = TestLedger::start(APPLICATION, 1).await;
    let entries = client_of(&running, 0).await.entries();
    let ledger = running.connect();
    let scene = Scene { ledger, running };
    let prefix = || Bytes::from("p/");
    let rules = Rules {
        writers: [Who::Everybody].into(),
        is_forgettable: true,
        ..Rules::default()
    };
    scene.execute(Operation::CreateSpace(prefix(), rules)).await;
    for key in ["p/kept", "p/erased", "p/forgotten"] {
        entries.write(key, "first").await.unwrap();
    }
    entries.forget("p/forgotten").await.unwrap();

    // An earlier closing of the same prefix had other pages.
    scene.execute(Operation::Close(prefix())).await;
    scene.until_phase(Some(Phase::Copying)).await;
    scene.execute(Operation::CancelClosing(prefix())).await;
    scene.until_phase(None).await;
    entries.write("p/kept", "second").await.unwrap();
    scene.archive().await;

    scene.execute(Operation::Close(prefix())).await;
    let closing = scene.until_phase(Some(Phase::Copying)).await.unwrap();
    let content = closing.content.unwrap();
    let target = scene.running.path("books");
    let books = Arc::new(block_in_place(|| Books::new(open(&target))));
    let early = scene.rebuild(&closing, &books);
    assert!(
        matches!(&early, Rebuilt::Unavailable { reason } if reason.contains("before the closing")),
        "{early:?}"
    );

    // The member confirms a copy that does not exist, and the keys are dropped in one block.
    let confirm = |location| Operation::ConfirmClosing {
        prefix: prefix(),
        content,
        location,
    };
    scene.execute(confirm(None)).await;
    scene.until_warned("has no archive job", true).await;
    let location = block_in_place(|| open(&scene.running.path("blocks")).location());
    scene.execute(confirm(Some(location))).await;
    let closing = scene.until_phase(Some(Phase::Closed)).await.unwrap();
    scene.until_warned("clos", false).await;
    scene.archive().await;

    assert_eq!(scene.absences("blocks"), [Absence::Confirmed]);
    let written = Rebuilt::Written { missing_values: 0 };
    assert_eq!(scene.rebuild(&closing, &books), written);

    let moved = scene.running.path("moved");
    fs::rename(scene.running.path("blocks"), &moved).unwrap();
    assert_eq!(scene.absences("moved"), [Absence::Elsewhere]);
    let folder = moved.join(format!("books/{content}"));
    fs::create_dir_all(&folder).unwrap();
    for claim in ["chain", "keeper"] {
        fs::write(folder.join(claim), "left by a failed attempt").unwrap();
    }
    assert_eq!(scene.absences("moved"), [Absence::Elsewhere]);
    fs::write(folder.join("index"), "a part").unwrap();
    assert_eq!(scene.absences("moved"), [Absence::Incomplete]);

    // The member serves the rebuilt book once it knows where that is.
    let genesis = scene.ledger.need_genesis().unwrap();
    let members = scene.ledger.records_asks();
    let pages = || members.closed_pages(b"p/", b"", |pages| Ok(pages.len()));
    let refusal = pages().await.unwrap_err();
    assert!(refusal.to_string().contains("are closed"), "{refusal}");
    let address = target.to_str().unwrap();
    locations::remember(&scene.running.dir(0), &genesis.chain(), address).unwrap();
    assert!(pages().await.unwrap() > 0);

    let trust = scene.ledger.trust().unwrap();
    let read = members
        .query(Query::Get("p/kept".into(), None), trust)
        .await;
    assert_eq!(read.unwrap().answer.entries[0].key, "p/kept");

    let check = |anchor| Book::of(&books, genesis, b"p/", anchor);
    let book = members.anchor(b"p/", trust, check).await.unwrap();
    let batch = block_in_place(|| book.batch(b"")).unwrap();
    let stand_ins = book.stand_ins(&batch).unwrap();
    let mut served = Vec::new();
    for stand_in in &stand_ins {
        if let Ok((_, value)) = members.salted(&stand_in.key, stand_in.digest).await {
            served.push([&stand_in.key[..], b"=", &value].concat());
        }
    }
    served.sort();
    assert_eq!(served, [&b"p/kept=first"[..], b"p/kept=second"]);

    // The archive still has these values, but the member's state says that they are erased.
    entries.forget("p/kept").await.unwrap();
    let kept = stand_ins.iter().find(|it| it.key == "p/kept").unwrap();
    let refusal = members.salted(&kept.key, kept.digest).await.unwrap_err();
    let forgotten = consortium_api::ProblemCode::Forgotten;
    assert!(
        matches!(&refusal, AskError::Problem(problem) if problem.code == forgotten),
        "{refusal}"
    );

    // Its departure, or the withdrawal of its copy, leaves the book without a keeper.
    let own = keys::member(&scene.running.dir(0)).unwrap();
    let lost = ShortBook {
        prefix: prefix(),
        copies: 0,
        copies_needed: 1,
        is_last_copy: true,
    };
    assert_eq!(short_without(&scene.ledger, own).await.unwrap(), [lost]);
    let other = crate::testing::id(9);
    assert_eq!(short_without(&scene.ledger, other).await.unwrap(), []);

    scene.execute(confirm(None)).await;
    scene.until_warned("1 closed book has no copy", true).await;
}
