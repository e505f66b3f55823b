//! The reports that follow pongs.

use super::*;

#[test]
fn a_report_arrives_within_its_bound_and_outlasts_the_link() {
    let (a, b) = pair_with(|limits| limits.ping_interval = Duration::from_millis(20));
    let is = |net: &Net, report: &[u8]| {
        let presence = &net.presence()[&id(2)];
        presence.reach == Reach::Up && presence.report.as_deref() == Some(report)
    };
    a.until_net("an empty report", |net| is(net, &[]));
    b.net.report_with(|| vec![7; 1_000]);
    a.until_net("the report", |net| is(net, &[7; REPORT_BYTES_MAX]));
    drop(b);
    a.until_net("the loss", |net| {
        let reach = net.presence()[&id(2)].reach;
        matches!(reach, Reach::Down { is_exact: true, .. })
    });
    let report = a.net.presence()[&id(2)].report.clone();
    assert_eq!(report, Some(vec![7; REPORT_BYTES_MAX]));
}

#[test]
fn a_report_arrives_while_the_queue_of_votes_is_never_empty() {
    // Together they are far more than the sockets and the receiver can buffer.
    const IN_FLIGHT: usize = 900;
    let payload = Bytes::from(vec![0; 128 << 10]);
    let (a, b) = pair_with(|limits| {
        limits.ping_interval = Duration::from_millis(20);
        limits.queue_bytes_max = 2 * IN_FLIGHT * payload.len();
    });
    let send = || {
        let sent = a.net.send(id(2), Lane::Votes, payload.clone());
        assert_eq!(sent, Sent::Queued);
    };
    (0..IN_FLIGHT).for_each(|_| send());
    b.next();
    b.net.report_with(|| b"new".to_vec());
    let started = std::time::Instant::now();
    while a.net.presence()[&id(2)].report.as_deref() != Some(b"new") {
        assert!(started.elapsed() < PATIENCE, "the report never arrives");
        send();
        b.next();
    }
}
