//! Counts how often the rule errs, to hold the bound against.
//!
//! In: parameters, members, liars, a split, a seed. Out: decisions, and the wrong ones among them.
//! Holds: the rule and the samples are the engine's; members go through rounds in step, and a liar
//! tells each asker what it prefers already.
//! Elsewhere: whole engines over links that lose messages (`conformance`).

use rand::SeedableRng as _;
use rand::rngs::ChaCha12Rng;

use super::ball::{Ball, Parameters};
use super::bound::{ROUNDS_COVERED, error_bits};
use crate::committee::MEMBERS_MAX;

/// Contests between two blocks at one place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Experiment {
    /// All members, liars too.
    pub members: usize,
    /// The bound holds for a tenth of the members.
    pub liars: usize,
    /// The share of the correct members that begin with the second block; 0 is no fork.
    pub split_percent: u32,
    /// Contests are run until correct members had to decide so often.
    pub decisions: u64,
    /// Where all chance comes from.
    pub seed: u64,
}

/// What an [`Experiment`] found.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Decisions of correct members.
    pub decisions: u64,
    /// Those for the block that fewer of their contest decided.
    pub wrong: u64,
    /// Correct members that had not decided within the rounds that the bound covers.
    pub undecided: u64,
    /// Rounds of the longest contest.
    pub rounds_max: u32,
    /// What the engine states for these parameters and members.
    pub error_bits: u32,
}

/// Runs `experiment` with k, alpha and beta as a genesis document gives them.
///
/// Errors: a sentence that names what is out of range, and the range.
pub fn experiment(parameters: &[(&str, &str)], experiment: Experiment) -> Result<Outcome, String> {
    let (parameters, members) = (Parameters::parse(parameters)?, experiment.members);
    if parameters.asks_all(members) || members > MEMBERS_MAX {
        let k = parameters.k;
        let least = (0..).take_while(|n| parameters.asks_all(*n)).count();
        return Err(format!(
            "samples of {k} are drawn from {least} to {MEMBERS_MAX} members"
        ));
    }
    if experiment.liars >= members {
        return Err(format!("there are 0 to {} liars", members - 1));
    }
    if experiment.split_percent > 100 {
        return Err("the split is 0 to 100 percent".to_owned());
    }
    let mut rng = ChaCha12Rng::seed_from_u64(experiment.seed);
    let mut outcome = Outcome {
        error_bits: error_bits(parameters, members),
        ..Outcome::default()
    };
    while outcome.decisions + outcome.undecided < experiment.decisions {
        let (balls, rounds) = contest(parameters, experiment, &mut rng);
        let count = |it| {
            balls
                .iter()
                .filter(|b| b.decision(parameters) == it)
                .count() as u64
        };
        let (first, second) = (count(Some(false)), count(Some(true)));
        outcome.decisions += first + second;
        outcome.wrong += first.min(second);
        outcome.undecided += count(None);
        outcome.rounds_max = outcome.rounds_max.max(rounds);
    }
    Ok(outcome)
}

/// The correct members at the end of one contest, and its rounds. True is the second block.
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
        // None is a liar.
        let mut answers: Vec<_> = balls.iter().map(|ball| ball.preference).collect();
        answers.resize(experiment.members, None);
        for ball in balls.iter_mut().filter(|ball| is_open(ball)) {
            let sample = parameters.draw(&mut answers, rng).iter();
            let votes = sample
                .filter(|it| it.or(ball.preference) == Some(true))
                .count();
            let leader = (2 * votes > parameters.k, votes.max(parameters.k - votes));
            ball.record(Some(leader), parameters);
        }
    }
    (balls, rounds)
}
