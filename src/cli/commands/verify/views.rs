//! `verify --views`, which verifies every committee change from the genesis file to the newest view
//! (epoch).
//!
//! No member is trusted. The members are asked in turn for the changes after the last verified one,
//! and a member that serves an invalid change is reported as a fault.

use std::time::Instant;

use clap::Args;
use consortium_blocks::{Genesis, ViewChain};
use consortium_committee::{Height, MemberId};
use consortium_engine_client::{AskError, HttpTransport, walk_views};

use crate::commands::verify::{VerifyArgs, check_predecessor};
use crate::shared::verification::{Found, Report, SeatReport, ViewReport};
use crate::shell::failure::Failure;
use crate::shell::options::Common;
use crate::shell::output::Output;
use crate::shell::target::Targets;

/// Verifies the view chain of the selected members and prints the newest view.
pub(crate) async fn verify(
    common: &Common,
    args: &VerifyArgs<impl Args>,
    genesis: &Genesis,
) -> Result<(), Failure> {
    let mut report = walked(&Targets::find(common)?, genesis).await?;
    check_predecessor(common, args, genesis, &mut report)?;
    report.add_error_probability(genesis);
    Output::new(common).document(&report, Report::table)?;
    report.verdict()
}

/// Fetches and verifies committee changes from each member in turn, and reports the newest view.
pub(crate) async fn walked(targets: &Targets, genesis: &Genesis) -> Result<Report, Failure> {
    let start = Instant::now();
    let chain = ViewChain::of(genesis);
    let mut chain = chain.expect("a validated genesis file must define the first committee");
    let mut report = Report {
        finality: "certificate".into(),
        ..Report::default()
    };

    let mut errors = Vec::new();
    let mut shown_count = 0;
    let apis = HttpTransport(targets.apis());

    // Probe all members in parallel first, so that unreachable ones do not each cost a timeout.
    let first = chain.newest().view.id().next();
    let begun = targets.every(async |api, limit| api.views(first, limit).await);
    let begun = begun.await.into_iter().zip(&targets.members).enumerate();
    for (member, (begun, target)) in begun {
        let walked = match begun {
            Ok(_) => walk_views(&mut chain, &apis, member).await,
            Err(error) => Err(error),
        };
        match walked {
            Ok(()) => shown_count += 1,
            Err(AskError::Malformed(what)) => report.faults.push(Found {
                file: target.api.base().to_owned(),
                height: None,
                what,
                next: "check that --genesis belongs to this ledger, then try another member".into(),
            }),
            Err(error @ (AskError::Broken(_) | AskError::Silent | AskError::Problem(_))) => {
                errors.push(error);
            }
        }
    }

    if shown_count == 0 && report.faults.is_empty() {
        return Err(targets.request_failed(&AskError::of_all(errors)));
    }

    report.ok = report.faults.is_empty();
    report.seconds = start.elapsed().as_secs_f64();
    report.fill_views(&chain, genesis);
    Ok(report)
}

impl Report {
    /// Fills in the report's fields for the newest view (epoch) in the verified committee history.
    fn fill_views(&mut self, chain: &ViewChain, genesis: &Genesis) {
        let newest = chain.newest();
        let view = &newest.view;
        let opening = newest.view.opening();
        self.height = opening.height;
        self.digest = match opening.height {
            Height(0) => genesis.header().digest(), // No block opens the first view.
            _ => opening.digest,
        };
        self.views = view.id().0 + 1;
        self.blocks = view.id().0;
        self.members = Some(chain.members_count());
        self.signatures = chain.signatures();

        let seats = newest.members.iter().zip(view.seats());
        let seats = seats.map(|((identity, name), seat)| SeatReport {
            id: MemberId::of(identity),
            name: name.clone(),
            key: seat.key,
        });
        self.view = Some(ViewReport {
            id: view.id(),
            committee: seats.collect(),
        });
    }
}
