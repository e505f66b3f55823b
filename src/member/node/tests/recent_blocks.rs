//! Tests which blocks of a running member count as recent.

use consortium_api::JobReport;
use consortium_blocks::Parameters;
use consortium_committee::Height;
use consortium_datadir::config::Config;

use crate::replica::recent_blocks::RecentBlocks;
use crate::testing::{put_bytes, start_alone};
use crate::{Promise, jobs};

#[tokio::test(flavor = "multi_thread")]
async fn a_block_expires_after_exactly_a_week_unless_an_archive_lacks_it() {
    const WEEK_US: u64 = 7 * 24 * 3600 * 1_000_000;
    let (_folder, node) = start_alone(Parameters::default());
    for sequence in 1..=6 {
        put_bytes(&node, sequence, b"value", Promise::Durable).await;
    }
    let parts = &node.handle.parts;
    let recent = RecentBlocks::new(&Config::default(), parts.dir.clone(), parts.data.clone());
    let third_us = parts.index.time_us(Height(3)).expect("a block");
    for (age_us, percent, want) in [
        (WEEK_US / 2, 100, None),
        (WEEK_US / 2, 50, Some(3)),
        (WEEK_US - 1, 100, Some(2)),
        (WEEK_US, 100, Some(3)),
        (WEEK_US * 2, 100, Some(5)),
    ] {
        let got = recent.expired(&parts.index, Height(5), third_us + age_us, percent);
        assert_eq!(got, want.map(Height), "{age_us} {percent}");
    }

    let mut report = JobReport::default();
    report.command = "archive".into();
    report.name = "backup".into();
    report.gauges.insert("height".into(), 2);
    jobs::store(&parts.dir, &report, serde_json::Map::new()).expect("a report");
    let got = recent.expired(&parts.index, Height(5), third_us + WEEK_US * 2, 100);
    assert_eq!(got, Some(Height(2)));
}
