//! Members on loopback that keep links to only some of their peers.

use std::fs;

use consortium_api::{HealthLevel, Host, MemberState};
use consortium_datadir::init::member_dir;
use futures_util::FutureExt;

use super::current_reads::relayed_height;
use super::removal::until;
use crate::testing::{PATIENCE, admitted, group, prepare_as, stop};
use crate::{Node, Options, Promise};

const MEMBERS: usize = 12;

fn links(node: &Node) -> usize {
    node.net.connected().len()
}

fn is_outside(node: &&Node) -> bool {
    node.handle().overview().role == "observer"
}

/// Waits until the members have no more links than they can need, which is 55 of the possible 66:
/// 11 of the first member, 22 candidates, at most 16 contacts and at most 6 in the committee.
async fn until_sparse(nodes: &[Node]) {
    let is_sparse = || nodes.iter().map(links).sum::<usize>() <= 2 * 55;
    until("links close", || is_sparse().then_some(())).await;
}

/// Waits until each member outside the committee has links to the first two peers that its sampler
/// ranks, and one of them ranks a peer to which it has no link.
async fn until_linked_to_samples(nodes: &[Node]) {
    let links_by_rank = |node: &Node| {
        let state = node.handle().parts.overlay.published();
        let ranking = state.report.ranking.iter().flatten();
        Vec::from_iter(ranking.map(|peer| node.net.is_up(&peer.0)))
    };
    until("members link to sampled peers", || {
        let all = Vec::from_iter(nodes.iter().filter(is_outside).map(links_by_rank));
        let follows_ranking = all.iter().all(|links| links.starts_with(&[true, true]));
        let ranks_unlinked = all.iter().any(|links| links.contains(&false));
        (follows_ranking && ranks_unlinked).then_some(())
    })
    .await;
}

/// Writes one transaction through `node`. A failure shows the state of all `nodes`, because only
/// that tells a slow ledger from a stalled one, or from a transaction that never reached it.
async fn write_through(node: &Node, sequence: u64, nodes: &[Node]) {
    let handle = node.handle();
    let group = group(&handle.genesis().chain(), sequence, &[1]);
    let before = handle.overview();

    let submitted = admitted(&handle, group, Promise::Durable);
    let answer = tokio::time::timeout(PATIENCE, submitted).await;

    let describe = |node: &Node| {
        let handle = node.handle();
        let member = handle.me();
        let overview = handle.overview();
        format!("{member} has {} links: {overview:?}", links(node))
    };
    assert!(
        answer.is_ok(),
        "{} did not answer transaction {sequence}, submitted at height {} of view {}:\n{}",
        handle.me(),
        before.height,
        before.view,
        Vec::from_iter(nodes.iter().map(describe)).join("\n")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: twelve more members, which differ from those with brahms only in the overlay"]
async fn members_with_few_links_follow_submit_and_join_the_committee_with_hyparview() {
    follow_submit_and_join("hyparview").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: twelve members, and the network's tests also open links on demand"]
async fn members_with_few_links_follow_submit_and_join_the_committee_with_brahms() {
    follow_submit_and_join("brahms").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "long: twelve more members, which differ from those with brahms only in the sampler"]
async fn members_with_few_links_follow_submit_and_join_the_committee_with_basalt() {
    // The links would lag behind a sample that changes.
    follow_submit_and_join("basalt:slot_life_rounds=1000000").await;
}

async fn follow_submit_and_join(overlay: &str) {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let parameters = super::sampling(50_000);
    let (sockets, _) = prepare_as(folder.path(), MEMBERS, 0, parameters);
    let start = |(number, socket)| {
        let dir = member_dir(folder.path(), number);
        let file = dir.join("member.toml");
        let settings = fs::read_to_string(&file).expect("the settings");
        fs::write(file, format!("links_target = 8\n{settings}")).expect("writable");
        let mut options = Options::load(&dir).expect("valid settings");
        // The first member keeps links to everybody.
        let overlay = [overlay, "full-gossip"][usize::from(number == 0)];
        options.config.neighbours.overlay = overlay.into();
        options.p2p = Some(socket);
        Node::start(options).expect("it starts")
    };
    let nodes: Vec<Node> = sockets.into_iter().enumerate().map(start).collect();
    let mut sequences = 1..;
    let mut write = async |node: &Node| {
        let sequence = sequences.next().expect("a number");
        write_through(node, sequence, &nodes).await;
    };
    while nodes[1..].iter().filter(is_outside).count() < 2 {
        write(&nodes[0]).await;
    }
    until_sparse(&nodes).await;
    if overlay != "hyparview" {
        until_linked_to_samples(&nodes[1..]).await;
    }
    let is_complete = || (links(&nodes[0]) == MEMBERS - 1).then_some(());
    until("the first member has all its links", is_complete).await;
    let is_ready = |node: &Node| {
        let checks = node.handle().ready().now_or_never();
        matches!(checks, Some(Ok(checks)) if checks.iter().all(|check| check.ok))
    };
    until("all are ready", || nodes.iter().all(is_ready).then_some(())).await;
    until("a missing link is not a failure", || {
        let health = |node: &Node| node.handle().health().now_or_never()?.ok();
        let all: Vec<_> = nodes.iter().map(health).collect::<Option<_>>()?;
        let mut members = all.iter().flat_map(|health| &health.members);
        let is_any_unlinked = members.any(|member| member.state == MemberState::Unlinked);
        let are_all_ok = all.iter().all(|health| health.level == HealthLevel::Ok);
        (is_any_unlinked && are_all_ok).then_some(())
    })
    .await;

    // A member that has closed its links dials the committee to read, submit and take a seat.
    let outside: Vec<&Node> = nodes[1..].iter().filter(is_outside).collect();
    let reader = outside[outside.len() - 1];
    let certified = nodes[0].handle().overview().certified;
    let quorum = reader.shared_status.view().sizes().q;
    assert!(relayed_height(reader, quorum).await >= certified);
    write(outside[0]).await;
    while outside.iter().all(is_outside) {
        write(&nodes[0]).await;
    }
    write(&nodes[0]).await;
    let height = nodes[0].handle().tip().header.height;
    let has_block = |node: &Node| node.handle().tip().header.height >= height;
    until("all follow", || nodes.iter().all(has_block).then_some(())).await;
    std::thread::scope(|scope| {
        for node in nodes {
            scope.spawn(|| stop(node));
        }
    });
}
