//! Formats the progress of a member that is starting.

use consortium_api::{Bootstrap, BootstrapStage};

pub(super) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}

/// Formats the progress of a member that is starting.
pub(super) fn progress(bootstrap: &Bootstrap) -> String {
    let mut text = format!("bootstrapping, {}", bootstrap.brief());
    let mut add = |more: String| text += &format!(", {more}");

    match bootstrap.stage {
        BootstrapStage::Open | BootstrapStage::Walk => {}
        BootstrapStage::Anchor | BootstrapStage::Checkpoint => {}
        BootstrapStage::Gather => {
            add(format!(
                "{} of {} segments",
                bootstrap.segments_held, bootstrap.segments
            ));
            add(mebibytes_of(bootstrap));
        }
        BootstrapStage::Restore => add(mebibytes_of(bootstrap)),
        BootstrapStage::Replay => {
            if let Some(height) = bootstrap.height
                && let Some(target) = bootstrap.target_height
            {
                add(format!("height {height} of {target}"));
            }
        }
    }

    if let Some(rate) = bootstrap.bytes_per_second {
        add(format!("{}/s", mebibytes(rate)));
    }
    if let Some(seconds) = bootstrap.seconds_left {
        add(format!("{seconds} s left"));
    }
    if let Some(view) = bootstrap.view {
        add(format!("view {view} proved"));
    }
    text
}

fn mebibytes_of(bootstrap: &Bootstrap) -> String {
    format!(
        "{} of {}",
        mebibytes(bootstrap.bytes_held),
        mebibytes(bootstrap.bytes)
    )
}
