//! Generates a plan from a seed.
//!
//! A *story* is a step with its sequels, such as a proposal and its acceptance, or a write and its
//! repetition. Other stories interrupt it, because faults hide where something changes between two
//! steps that belong together. An *episode* is a series of stories about one record, with habits of
//! its own (see `swarm`). A plan has several episodes, so later ones meet what earlier ones left.
//!
//! The generator never sees an outcome. It only guesses the rulebook and the holders, so that most
//! steps are ones that a company is allowed to take.

use std::collections::BTreeMap;

use rand::RngExt;
use rand::seq::SliceRandom;

use super::probes::with_probes;
use super::swarm::{Dice, Habits, featured_kinds};
use super::*;
use crate::model::Rulebook;

/// An audit costs as much as several steps, and there is always one at the end.
const STEPS_BETWEEN_AUDITS: usize = 40;
/// This is enough for the few kinds of an episode to meet in most orders.
const EPISODE_STEPS: usize = 16;
/// The possible numbers of stories between two steps of a story, by how deeply that is nested.
const INTERRUPTIONS: [&[usize]; 3] = [&[0, 1, 1, 1, 2, 2, 3], &[0, 0, 1], &[0]];
/// Private fields have by far the most code.
const SPACES: [Space; 6] = [
    Space::Packs,
    Space::Packs,
    Space::Packs,
    Space::Stock,
    Space::People,
    Space::Claims,
];

/// Returns the plan of `seed`. If `steps` is given, the plan is cut or extended to that length. If
/// it `is_real`, it concentrates on what only real processes can do.
pub(crate) fn plan(seed: u64, steps: Option<usize>, is_real: bool) -> Plan {
    let featured = featured_kinds(seed);
    let mut generator = Generator::new(seed, &featured, is_real);
    let length = steps.unwrap_or(generator.dice.0.random_range(70..=130));
    let given = generator.first_rulebook();

    // The featured kinds come early, because a closing or a removal can leave little to work on.
    generator.episode(&[]);
    if is_real {
        generator.story(Kind::Stall);
    }
    generator.episode(&featured);
    while generator.steps.len() < length {
        generator.episode(&[]);
    }

    let mut plan = Plan {
        seed,
        given,
        steps: with_probes(generator.steps),
    };
    plan.scatter(is_real);
    plan.steps.truncate(steps.unwrap_or(usize::MAX));
    plan
}

struct Generator {
    dice: Dice,
    spaces: Vec<Space>,
    vias: Vec<Via>,
    /// The job that runs from the beginning, if any.
    job: Option<Program>,
    /// The company that runs the job, and takes the most steps.
    busiest: Company,
    habits: Habits,
    record: Record,
    /// The number of stories that have begun and not ended.
    depth: usize,
    /// Last steps that come only after the surrounding story, so that stories also overlap.
    postponed: Vec<Step>,
    steps: Vec<Step>,

    // The remaining fields are guesses.
    rulebook: Rulebook,
    is_revising: bool,
    holders: BTreeMap<Record, Company>,
    closed: BTreeSet<Record>,
    last_writer: Company,
}

impl Generator {
    fn new(seed: u64, featured: &[Kind], is_real: bool) -> Self {
        let mut dice = Dice::new(seed);

        // The first space is the one in which the featured kinds meet.
        let mut suitable = SPACES.to_vec();
        suitable.retain(|space| featured.iter().all(|kind| kind.suits(*space)));
        let first = dice.maybe(100, &suitable).unwrap_or(Space::Stock);
        let spaces = vec![first, dice.pick(&SPACES), dice.pick(&SPACES)];

        let mut vias = Via::ALL.to_vec();
        vias.retain(|via| via.needs_real_processes() == is_real);
        vias.push(if is_real { Via::Command } else { Via::Desk });

        let jobs = [Program::Follower, Program::Delivery, Program::Archive];
        let job = if is_real {
            Some(Program::Apply)
        } else if featured.contains(&Kind::Stall) {
            Some(Program::Delivery)
        } else if featured.iter().any(|kind| kind.needs_program()) {
            Some(dice.pick(&jobs))
        } else {
            dice.maybe(60, &jobs)
        };

        let busiest = dice.pick(&[Company::Alice, Company::Bob]);
        let mut steps = Vec::new();
        if job.is_some() {
            let mut start = Step::new(busiest, Kind::Start);
            start.arguments.program = job;
            steps.push(start);
        }

        Self {
            dice,
            spaces,
            vias,
            job,
            busiest,
            habits: Habits::default(),
            record: Record {
                space: first,
                number: Number::One,
            },
            depth: 0,
            postponed: Vec::new(),
            steps,
            rulebook: Rulebook::default(),
            is_revising: false,
            holders: BTreeMap::new(),
            closed: BTreeSet::new(),
            last_writer: busiest,
        }
    }

    fn first_rulebook(&mut self) -> Vec<Arguments> {
        let mut edits = Vec::new();
        for space in BTreeSet::from_iter(self.spaces.clone()) {
            edits.push(self.edit(Edit::AddSpace, space));
            if space == Space::Stock && self.dice.percent(50) {
                edits.push(self.edit(Edit::KeepOneVersion, space));
            }
            if space == Space::Packs {
                edits.push(self.edit(Edit::Declare, space));
                edits.push(self.edit(Edit::Declare, space));
            }
        }
        edits
    }

    fn edit(&mut self, edit: Edit, space: Space) -> Arguments {
        let mut arguments = Arguments {
            edit: Some(edit),
            ..Arguments::default()
        };
        let private = &Field::ALL[1..];
        match edit {
            Edit::AddSpace | Edit::DropSpace | Edit::MoveSpace | Edit::KeepOneVersion => {
                arguments.space = Some(space);
            }
            Edit::Declare => {
                arguments.fields = self.dice.half(private);
                arguments.readers = self.dice.maybe(70, Readers::ALL);
                let flags = &mut arguments.flags;
                flags.extend(self.dice.maybe(60, &[Flag::Erasable]));
                flags.extend(self.dice.maybe(8, &[Flag::Fixed]));
            }
            Edit::Remove => arguments.fields = vec![self.dice.pick(private)],
            Edit::Rename => {
                arguments.fields = vec![self.dice.pick(private), self.dice.pick(private)]
            }
        }

        self.rulebook.apply(&arguments);
        arguments
    }

    /// Adds an episode in which each `featured` kind comes both before and after each other one.
    fn episode(&mut self, featured: &[Kind]) {
        let end = self.steps.len() + EPISODE_STEPS;
        if !featured.is_empty() {
            self.turn_to(self.spaces[0]);
            if featured.contains(&Kind::Close) && self.dice.percent(70) {
                self.record.number = Number::Dated;
            }
        } else if self.dice.percent(70) || self.closed.contains(&self.record) {
            let space = self.dice.pick(&self.spaces);
            self.turn_to(space);
        }
        self.habits = Habits::draw(&mut self.dice, self.record.space, &self.vias);

        // A closing ends the record's life, so it comes last.
        let mut kinds = featured.to_vec();
        kinds.retain(|kind| *kind != Kind::Close);
        for _ in 0..2 {
            kinds.shuffle(&mut self.dice.0);
            for &kind in &kinds {
                self.story(kind);
            }
        }
        if featured.contains(&Kind::Close) {
            self.story(Kind::Close);
        }

        // The featured kinds also get a chance to interrupt other stories.
        self.habits.kinds.extend(self.dice.maybe(100, &kinds));
        loop {
            let kind = self.dice.pick(&self.habits.kinds);
            self.story(kind);
            if self.steps.len() >= end {
                return;
            }
        }
    }

    fn turn_to(&mut self, space: Space) {
        let mut open = Number::ALL.to_vec();
        open.retain(|&number| !self.closed.contains(&Record { space, number }));
        let number = self.dice.maybe(100, &open).unwrap_or(Number::One);
        self.record = Record { space, number };
    }

    /// Adds a story that has a step of this kind, and the stories that interrupt it.
    fn story(&mut self, kind: Kind) {
        if !kind.suits(self.record.space) {
            return;
        }
        if kind == Kind::Attach {
            self.declare_document();
        }
        let needs_value = kind != Kind::Put && kind.needs_record();
        let is_empty =
            !self.holders.contains_key(&self.record) || (self.depth == 0 && self.is_erased());
        if needs_value && is_empty && self.dice.percent(85) {
            let put = self.record_step(Kind::Put);
            self.push(put);
        }

        // Each of these costs as much as ten writes, and a third one in an episode shows little.
        if (Kind::Close..=Kind::Restore).contains(&kind) && self.dice.percent(70) {
            self.habits.kinds.retain(|habit| *habit != kind);
        }

        if (Kind::Revise..=Kind::RejectRulebook).contains(&kind) {
            self.revision(kind);
        } else {
            let steps = self.steps_of(kind);
            self.interleave(kind, steps);
        }

        if !kind.needs_record() && self.dice.percent(50) {
            self.resend();
        }

        if self.depth == 0 {
            for step in std::mem::take(&mut self.postponed) {
                self.push(step);
            }
        }
    }

    /// Returns whether the last write to the record has probably left nothing to erase.
    fn is_erased(&self) -> bool {
        let mut writes = self.steps.iter().filter(|step| step.kind <= Kind::Forget);
        let last = writes.rfind(|step| step.record() == self.record);
        last.is_some_and(|step| step.kind == Kind::Forget)
    }

    /// Sends the record's last old request once more, because what has stopped it may be gone now.
    fn resend(&mut self) {
        let mut earlier = self.steps.iter().rev().take(EPISODE_STEPS);
        let old = earlier.find(|step| {
            matches!(step.kind, Kind::Repeat | Kind::WriteBack) && step.record() == self.record
        });
        self.steps.extend(old.cloned());
    }

    fn interleave(&mut self, kind: Kind, steps: Vec<Step>) {
        let count = steps.len();
        for (index, step) in steps.into_iter().enumerate() {
            if index > 0 {
                self.interrupt(kind);
            }

            let may_wait = index > 0 && index + 1 == count && !self.is_revising;
            if may_wait && self.dice.percent(20) {
                self.postponed.push(step);
            } else {
                self.push(step);
            }
        }
    }

    /// Adds stories in the middle of one of the kind `outer`. They are mostly of different kinds.
    fn interrupt(&mut self, outer: Kind) {
        let count = self.dice.pick(INTERRUPTIONS[self.depth]);
        let mut kinds = self.habits.kinds.clone();
        kinds.retain(|kind| *kind != outer || self.dice.percent(20));
        kinds.shuffle(&mut self.dice.0);

        self.depth += 1;
        for kind in kinds.into_iter().take(count) {
            self.story(kind);
        }
        self.depth -= 1;
    }

    /// Returns the steps of a story that has a step of this kind.
    fn steps_of(&mut self, kind: Kind) -> Vec<Step> {
        match kind {
            Kind::Put | Kind::Set | Kind::Delete | Kind::Attach | Kind::Forget | Kind::Repeat => {
                self.request(kind)
            }
            Kind::Read | Kind::WriteBack => {
                let read = self.record_step(Kind::Read);
                let mut write = sequel(&read, Kind::WriteBack);
                write.arguments.via = Some(self.dice.pick(&self.habits.vias));
                self.add_fault(&mut write);
                vec![read, write]
            }
            Kind::Burst => {
                let mut burst = self.record_step(kind);
                burst.arguments.count = Some(self.dice.pick(&[5, 150]));
                vec![burst]
            }
            Kind::Propose
            | Kind::Draft
            | Kind::ApproveDraft
            | Kind::Accept
            | Kind::Reject
            | Kind::Withdraw => self.agreement(kind),
            Kind::Close | Kind::CancelClosing => {
                let mut request = Step::on(Company::Alice, Kind::Close, self.record);
                self.add_fault(&mut request);
                let mut steps = self.decision(request, kind);
                if let Some(last) = steps.last_mut()
                    && last.has(Flag::Everybody)
                    && self.dice.percent(40)
                {
                    last.arguments.flags.insert(Flag::Tamper);
                }
                steps
            }
            Kind::RemoveData | Kind::RejectBallot => {
                let mut vote = Step::new(self.company(), Kind::RemoveData);
                vote.arguments.with = Some(self.company());
                self.decision(vote, kind)
            }
            Kind::ReplaceKey | Kind::ReplaceIdentity | Kind::AcceptKeys => {
                let mut change = Step::new(self.company(), kind);
                if kind == Kind::AcceptKeys {
                    change.kind = Kind::ReplaceKey;
                }
                self.add_fault(&mut change);
                self.decision(change, Kind::AcceptKeys)
            }
            Kind::Wait => {
                let mut wait = Step::new(self.busiest, kind);
                wait.arguments.span = Some(self.dice.pick(Span::ALL));
                vec![wait]
            }
            Kind::Start | Kind::Stop | Kind::BackUp | Kind::RollBack | Kind::Stall => {
                self.maintenance(kind)
            }
            Kind::Restore | Kind::Audit => vec![Step::new(self.company(), kind)],
            Kind::Revise | Kind::ApproveRulebook | Kind::RejectRulebook => {
                unreachable!("`revision` adds these steps itself")
            }
            Kind::Bill
            | Kind::PayBill
            | Kind::ProposeBill
            | Kind::AcceptBill
            | Kind::Fee
            | Kind::DeleteFee
            | Kind::CloseBill
            | Kind::HideBill
            | Kind::ReopenBill
            | Kind::SetBudget
            | Kind::MistypeNumber
            | Kind::DiscloseBill
            | Kind::ImportQuote
            | Kind::LowerQuote
            | Kind::ForgetQuote
            | Kind::Invoice
            | Kind::Breach
            | Kind::EditInvoice
            | Kind::ForgetInvoice
            | Kind::Remind
            | Kind::CorrectInvoice
            | Kind::AdmitPartner
            | Kind::Receipt
            | Kind::SponsorPartner
            | Kind::SuspendPartner
            | Kind::ReplacePartnerKey
            | Kind::Upgrade
            | Kind::ChangeSpace
            | Kind::PutOutside
            | Kind::EraseDocument
            | Kind::DropParts
            | Kind::Visit
            | Kind::DeleteSite
            | Kind::ProposeFirstEdition
            | Kind::ProposeFieldless => unreachable!("`scatter` adds these steps"),
        }
    }

    /// Returns a write, and its repetition if that is asked for or the writer is killed.
    fn request(&mut self, kind: Kind) -> Vec<Step> {
        let repeated = self.dice.pick(&[Kind::Put, Kind::Set]);
        let mut write = self.record_step(if kind == Kind::Repeat { repeated } else { kind });

        // The usual reason for a repetition is that the writer has not seen the result.
        if kind == Kind::Repeat && self.dice.percent(60) {
            write.arguments.fault = Some(Fault::CrashAfter);
        } else {
            self.add_fault(&mut write);
        }

        let is_killed = matches!(
            write.arguments.fault,
            Some(Fault::CrashBefore | Fault::CrashAfter)
        );
        if kind != Kind::Repeat && !is_killed {
            return vec![write];
        }
        let repeat = sequel(&write, Kind::Repeat);
        vec![write, repeat]
    }

    fn agreement(&mut self, kind: Kind) -> Vec<Step> {
        let is_draft = matches!(kind, Kind::Draft | Kind::ApproveDraft);
        let mut proposal = self.record_step(if is_draft { Kind::Draft } else { Kind::Propose });
        let partner = self.partner(&proposal);
        proposal.arguments.with = Some(partner);
        if self.dice.percent(40) {
            proposal.arguments.flags.insert(Flag::Whole);
        }

        // A proposal that goes wrong leaves nothing to answer.
        if self.dice.percent(25) {
            self.add_fault(&mut proposal);
        }

        let endings = [Kind::Accept, Kind::Reject, Kind::Withdraw];
        let mut answer = sequel(&proposal, kind);
        if !endings.contains(&kind) {
            answer.kind = self.dice.pick(&endings);
        }
        if answer.kind != Kind::Withdraw {
            answer.company = partner;
        }
        answer.arguments.via = Some(self.dice.pick(&self.habits.vias));

        if is_draft {
            let approval = sequel(&proposal, Kind::ApproveDraft);
            return vec![proposal, approval, answer];
        }
        vec![proposal, answer]
    }

    /// Returns `request`, followed by the steps in which the companies give this `answer`.
    fn decision(&mut self, request: Step, answer: Kind) -> Vec<Step> {
        let mut last = sequel(&request, answer);
        last.arguments.with = request.arguments.with;
        if matches!(answer, Kind::RejectBallot | Kind::RejectRulebook) {
            last.company = self.dice.pick(Company::ALL);
            return vec![request, last];
        }
        if answer == Kind::CancelClosing {
            return vec![request, last];
        }
        if matches!(answer, Kind::Close | Kind::ApproveRulebook) {
            self.add_fault(&mut last);
        }

        // Sometimes one partner decides ahead of the others.
        let mut steps = vec![request];
        if let Some(company) = self.dice.maybe(30, Company::ALL)
            && company != last.company
        {
            steps.push(Step {
                company,
                ..last.clone()
            });
        }
        last.arguments.flags.insert(Flag::Everybody);
        steps.push(last);
        steps
    }

    fn revision(&mut self, kind: Kind) {
        // The companies discuss one rulebook at a time.
        if self.is_revising {
            return;
        }

        let before = self.rulebook.clone();
        let mut proposal = Step::new(self.company(), Kind::Revise);
        while self.rulebook == before {
            proposal.arguments = if self.record.space == Space::Packs && self.dice.percent(85) {
                let edit = self.dice.pick(&[Edit::Declare, Edit::Remove, Edit::Rename]);
                self.edit(edit, Space::Packs)
            } else {
                let edit = self.dice.pick(Edit::ALL);
                let space = self.dice.pick(Space::ALL);
                self.edit(edit, space)
            };
        }
        if self.habits.flags.contains(&Flag::Preview) {
            proposal.arguments.flags.insert(Flag::Preview);
        }
        self.add_fault(&mut proposal);

        // People are eager to try what the proposal changes.
        let record = self.record;
        let Arguments { edit, space, .. } = proposal.arguments;
        self.record.space = space.unwrap_or(record.space);

        let is_rejected = kind == Kind::RejectRulebook;
        let answer = if is_rejected {
            kind
        } else {
            Kind::ApproveRulebook
        };
        let steps = self.decision(proposal, answer);
        self.is_revising = true;
        self.interleave(kind, steps);
        self.is_revising = false;
        self.record = record;

        if is_rejected {
            self.rulebook = before;
        } else if matches!(edit, Some(Edit::AddSpace | Edit::MoveSpace)) {
            self.spaces.extend(space);
            self.holders.retain(|record, _| Some(record.space) != space);
        }
    }

    /// Gives the rulebook a field for documents, unless it has one.
    fn declare_document(&mut self) {
        if self.is_revising || self.rulebook.fields(Space::Packs).contains(&Field::Scan) {
            return;
        }

        let mut step = Step::new(self.busiest, Kind::Revise);
        step.arguments.edit = Some(Edit::Declare);
        step.arguments.fields = vec![Field::Scan];
        step.arguments.flags.insert(Flag::Everybody);
        self.rulebook.apply(&step.arguments);
        self.push(step);
    }

    /// Returns steps on one of the programs that the episode is using.
    fn maintenance(&mut self, kind: Kind) -> Vec<Step> {
        let mut programs = Vec::from_iter(self.job.map(|job| (self.busiest, job)));
        if matches!(kind, Kind::BackUp | Kind::RollBack) {
            programs.retain(|(_, job)| *job != Program::Apply);
        }
        if self.habits.vias.contains(&Via::Desk) {
            programs.push((self.last_writer, Program::Desk));
        }
        if kind == Kind::Start {
            programs.push((self.last_writer, Program::Application));
            programs.push((self.company(), Program::Member));
        }
        let Some((company, program)) = self.dice.maybe(100, &programs) else {
            return Vec::new();
        };

        let mut step = Step::new(company, kind);
        step.arguments.program = Some(program);
        if matches!(kind, Kind::BackUp | Kind::RollBack) {
            return vec![sequel(&step, Kind::BackUp), sequel(&step, Kind::RollBack)];
        }
        if kind == Kind::Stop {
            return vec![sequel(&step, Kind::Stop), sequel(&step, Kind::Start)];
        }
        if kind == Kind::Stall {
            step.arguments.count = Some(self.dice.0.random());
        }

        // A blocked `apply` needs work to fail at, and its outbox is unusable until the next audit.
        if kind == Kind::Stall && program == Program::Apply {
            let mut write = self.record_step(Kind::Put);
            write.arguments.via = Some(Via::Command);
            return vec![step, write, Step::new(company, Kind::Audit)];
        }
        vec![step]
    }

    /// Returns a company, which is usually the one that has just written.
    fn company(&mut self) -> Company {
        self.dice
            .maybe(25, Company::ALL)
            .unwrap_or(self.last_writer)
    }

    fn record_step(&mut self, kind: Kind) -> Step {
        let record = self.record;
        let mut company = match record.space {
            Space::People | Space::Claims if kind == Kind::Forget => Company::Alice,
            Space::Packs => self.holders.get(&record).copied().unwrap_or(self.busiest),
            Space::People | Space::Claims | Space::Stock => {
                self.dice
                    .pick(&[self.busiest, Company::Alice, Company::Bob])
            }
        };

        // A stranger can rarely write alone, but it can always ask.
        let is_proposal = matches!(kind, Kind::Propose | Kind::Draft);
        if is_proposal && record.space == Space::Packs && self.dice.percent(50) {
            company = self.dice.pick(Company::ALL);
        } else if self.dice.percent(self.habits.stranger_percent) {
            company = self
                .dice
                .maybe(60, Company::ALL)
                .unwrap_or(self.last_writer);
        }

        let mut step = Step::on(company, kind, record);
        if matches!(kind, Kind::Put | Kind::Set) || is_proposal {
            self.choose_values(&mut step);
        }
        if !matches!(kind, Kind::Attach | Kind::Read | Kind::Burst | Kind::Draft) {
            step.arguments.via = Some(self.dice.pick(&self.habits.vias));
        }
        step
    }

    fn choose_values(&mut self, step: &mut Step) {
        let space = step.record().space;
        let arguments = &mut step.arguments;

        let mut fields = self.rulebook.fields(space);
        if self.dice.percent(5) {
            fields = Field::ALL.to_vec();
        }
        fields.retain(|field| *field != Field::Scan);

        // A hand-over is refused unless it states every field that the new holder will read.
        if space == Space::Packs {
            arguments.holder = self.dice.maybe(self.habits.hand_over_percent, Company::ALL);
        }
        let is_whole = step.kind == Kind::Put || arguments.holder.is_some();
        let whole_percent = if is_whole { 85 } else { 30 };
        arguments.fields = if self.dice.percent(whole_percent) {
            fields
        } else {
            self.dice.half(&fields)
        };

        for &flag in &self.habits.flags {
            let applies = step.kind == Kind::Set || !matches!(flag, Flag::Blind | Flag::Clear);
            let percent = if flag == Flag::Unicode { 100 } else { 30 };
            if applies && self.dice.percent(percent) {
                arguments.flags.insert(flag);
            }
        }
    }

    /// May add a mistaken attempt at `step`. The correct one follows, so that its story goes on.
    fn mistype(&mut self, step: &Step) {
        let Some(slip) = self.dice.maybe(self.habits.slip_percent, Slip::ALL) else {
            return;
        };

        // Each interface has guards of its own, so slips are spread over all of them.
        let mut vias = self.vias.clone();
        vias.retain(|via| slip.suits(*via));
        let Some(via) = self.dice.maybe(100, &vias) else {
            return;
        };

        let mut attempt = step.clone();
        attempt.arguments.via = Some(via);
        attempt.arguments.slip = Some(slip);
        attempt.arguments.fault = None;
        attempt.arguments.count = None;
        self.steps.push(attempt);
    }

    fn add_fault(&mut self, step: &mut Step) {
        step.arguments.fault = self.dice.maybe(50, &self.habits.faults);

        // Most writes have one transaction, whereas a procedure has several.
        if step.arguments.fault.is_some() {
            let percent = if step.kind < Kind::Close { 10 } else { 60 };
            step.arguments.count = self.dice.maybe(percent, &[1, 1, 2, 3]);
        }
    }

    fn partner(&mut self, step: &Step) -> Company {
        let mut candidates = Vec::new();
        if step.record().space != Space::Claims {
            candidates.extend(self.holders.get(&step.record()));
            candidates.extend(step.arguments.holder);
            candidates.push(self.dice.pick(Company::ALL));
        }
        candidates.extend(Company::ALL);
        candidates.retain(|candidate| *candidate != step.company);
        candidates[0]
    }

    fn push(&mut self, step: Step) {
        if matches!(step.kind, Kind::Put | Kind::Set | Kind::Propose) {
            self.mistype(&step);
        }
        if let Some(record) = step.arguments.record {
            self.guess_effect(&step, record);
        }

        self.steps.push(step);
        let unaudited = self
            .steps
            .iter()
            .rev()
            .take_while(|step| step.kind != Kind::Audit);
        if unaudited.count() >= STEPS_BETWEEN_AUDITS {
            self.steps.push(Step::new(Company::Alice, Kind::Audit));
        }
    }

    fn guess_effect(&mut self, step: &Step, record: Record) {
        let has_folder = record.number.word().contains('/');
        if step.kind == Kind::Close && step.has(Flag::Everybody) && has_folder {
            self.closed.insert(record);
        }
        if step.kind == Kind::Accept {
            let mut earlier = self.steps.iter().rev();
            // Any write in between outdates a proposal.
            if let Some(proposal) =
                earlier.find(|step| step.kind <= Kind::Draft && step.kind != Kind::Read)
                && proposal.kind >= Kind::Propose
                && let Some(holder) = proposal.arguments.holder
            {
                self.holders.insert(record, holder);
            }
        }

        let is_pack = record.space == Space::Packs;
        let holder = self.holders.get(&record);
        let is_stranger = is_pack && holder.is_some_and(|holder| *holder != step.company);
        if is_stranger {
            return;
        }

        if step.kind == Kind::Delete || (step.kind == Kind::Forget && !is_pack) {
            self.holders.remove(&record);
        } else if step.kind == Kind::Put || (step.kind == Kind::Set && holder.is_some()) {
            self.last_writer = step.company;
            let holder = step.arguments.holder.unwrap_or(step.company);
            self.holders.insert(record, holder);
        }
    }
}

/// Returns a step by the same company on the same record or program.
fn sequel(step: &Step, kind: Kind) -> Step {
    let mut sequel = Step::new(step.company, kind);
    sequel.arguments.record = step.arguments.record;
    sequel.arguments.program = step.arguments.program;
    sequel
}
