//! A Monte Carlo measurement of Snowball's error rate, for comparison with the computed bound.
//!
//! The experiment uses the engine's decision rule and sampling, but no network. Members run their
//! rounds in lockstep. Byzantine members try to keep the correct members divided, by answering each
//! query with the block that the asker already prefers.

use consortium_committee::MEMBERS_MAX;
use rand::SeedableRng as _;
use rand::rngs::ChaCha12Rng;

use super::ball::{Ball, Parameters};
use super::bound::{ROUNDS_COVERED, error_bits};

/// The setup of a series of simulated forks, each between two blocks at one height.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Experiment {
    /// The number of members, including Byzantine ones.
    pub members: usize,
    /// The number of Byzantine members. The error bound holds only if at most a tenth of the
    /// members are Byzantine.
    pub liars: usize,
    /// The percentage of correct members that initially prefer the second block. 0 means no fork.
    pub split_percent: u32,
    /// The simulated fork is repeated until correct members have attempted this many decisions.
    pub decisions: u64,
    /// The seed for all randomness.
    pub seed: u64,
}

/// The results of an [`Experiment`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The number of decisions made by correct members.
    pub decisions: u64,
    /// The number of wrong decisions. A decision is wrong if most deciding members in the same
    /// simulated fork chose the other block.
    pub wrong: u64,
    /// The number of correct members that were still undecided at the round limit. The error bound
    /// applies only up to that limit.
    pub undecided: u64,
    /// The largest number of rounds that any simulated fork took.
    pub rounds_max: u32,
    /// The engine's computed error bound for these parameters and this number of members. The
    /// probability of a wrong decision is at most `2^-error_bits`.
    pub error_bits: u32,
}

/// Runs `experiment` with the parameters `k`, `alpha` and `beta`, written as in a genesis document.
///
/// # Errors
///
/// Returns a message that names the invalid value and its allowed range.
pub fn experiment(parameters: &[(&str, &str)], experiment: Experiment) -> Result<Outcome, String> {
    let parameters = Parameters::parse(parameters)?;
    let members = experiment.members;
    if parameters.asks_all(members) || members > MEMBERS_MAX {
        let k = parameters.k;
        let least = (0..).take_while(|n| parameters.asks_all(*n)).count();
        return Err(format!(
            "sampling with k={k} requires from {least} to {MEMBERS_MAX} members"
        ));
    }
    if experiment.liars >= members {
        return Err(format!("use 0 to {} liars", members - 1));
    }
    if experiment.split_percent > 100 {
        return Err("the split must be 0 to 100 percent".to_owned());
    }

    let mut rng = ChaCha12Rng::seed_from_u64(experiment.seed);
    let mut outcome = Outcome {
        error_bits: error_bits(parameters, members),
        ..Outcome::default()
    };

    while outcome.decisions + outcome.undecided < experiment.decisions {
        let (balls, rounds) = contest(parameters, experiment, &mut rng);
        let count = |decision| {
            balls
                .iter()
                .filter(|ball| ball.decision(parameters) == decision)
                .count() as u64
        };
        let first = count(Some(false));
        let second = count(Some(true));

        outcome.decisions += first + second;
        outcome.wrong += first.min(second);
        outcome.undecided += count(None);
        outcome.rounds_max = outcome.rounds_max.max(rounds);
    }

    Ok(outcome)
}

/// Runs one simulated fork, and returns the correct members' final states and the number of rounds.
/// `true` represents the second block.
fn contest(
    parameters: Parameters,
    experiment: Experiment,
    rng: &mut ChaCha12Rng,
) -> (Vec<Ball<bool>>, u32) {
    let correct = experiment.members - experiment.liars;
    let second = correct * experiment.split_percent as usize / 100;
    let mut balls: Vec<_> = (0..correct).map(|i| Ball::new(Some(i < second))).collect();
    let is_open = |ball: &Ball<bool>| ball.decision(parameters).is_none();

    let mut rounds = 0;
    while rounds < ROUNDS_COVERED && balls.iter().any(is_open) {
        rounds += 1;

        // `None` represents a Byzantine member.
        let mut answers: Vec<_> = balls.iter().map(|ball| ball.preference).collect();
        answers.resize(experiment.members, None);

        for ball in balls.iter_mut().filter(|ball| is_open(ball)) {
            let sample = parameters.draw(&mut answers, rng).iter();
            let votes = sample
                .filter(|answer| answer.or(ball.preference) == Some(true))
                .count();
            let leader = (2 * votes > parameters.k, votes.max(parameters.k - votes));
            ball.record(Some(leader), parameters);
        }
    }

    (balls, rounds)
}
