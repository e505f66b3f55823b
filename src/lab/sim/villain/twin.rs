//! A Byzantine strategy that runs a second correct replica with the same keys (Twins, Bano et al.,
//! OPODIS 2021).
//!
//! The original replica talks to one half of the other members. The second replica (the twin) has
//! its own disk, and talks to the other half. This is also what happens if an operator starts a
//! copy of a member by mistake.

use std::collections::{BTreeMap, VecDeque};

use consortium_committee::MemberId;
use consortium_host::execute;
use consortium_machine::{Input, To};
use consortium_replica::{Command, Consortium, Event, Message, Timer, serve};

use super::toolbox::{Half, receivers, say};
use super::{Stage, Villain};
use crate::actors::member::{Leaving, Running};
use crate::disks::log::Disk;
use crate::rng::Rng;

/// The second replica.
pub(super) struct Twin {
    half: Half,
    rng: Rng,
    disk: Disk,
    running: Option<Running>,
    timers: BTreeMap<u64, Timer>,
}

impl Twin {
    pub(super) fn new(mut rng: Rng) -> Self {
        Self {
            half: Half::new(&mut rng),
            rng,
            disk: Disk::default(),
            running: None,
            timers: BTreeMap::new(),
        }
    }

    /// Gives the twin one input. Its disk and application respond immediately.
    fn input(&mut self, stage: &Stage<'_>, input: Input<Consortium>) -> Vec<Leaving> {
        let mut inputs = VecDeque::from([input]);
        let mut said = Vec::new();
        while let Some(input) = inputs.pop_front()
            && let Some(running) = &mut self.running
        {
            let mut leaving = Vec::new();
            running.handle(stage.now, input, &mut leaving);
            if let Some(group) = running.barrier.take_last() {
                running.write(group, &mut self.disk);
                self.disk.synced(self.disk.written());
                running.release(&mut leaving);
            }

            for what in leaving {
                match what {
                    Leaving::Send(to, message) => self.say(stage, to, &message, &mut said),
                    Leaving::Emit(Event::Execute(block)) => {
                        if let Some(running) = &mut self.running {
                            let executed = execute(&mut *running.app, &block);
                            inputs.push_back(Input::Command(Command::Executed(executed)));
                        }
                    }
                    Leaving::Emit(Event::Serve(member, wanted)) => {
                        for answer in serve::answer(&self.disk, &wanted) {
                            self.say(stage, To::One(member), &answer, &mut said);
                        }
                    }
                    Leaving::Arm(timer, after, number) => {
                        self.timers.insert(number, timer);
                        said.push(Leaving::Wake(after, number));
                    }
                    Leaving::Emit(_) => {}
                    Leaving::Bytes(..) | Leaving::Later(..) | Leaving::Wake(..) => {}
                }
            }
        }
        said
    }

    fn say(&self, stage: &Stage<'_>, to: To<MemberId>, message: &Message, said: &mut Vec<Leaving>) {
        let view = &stage.ground.view;
        let heard = receivers(view, stage.me, to).into_iter();
        let heard = heard.filter(|member| self.half.has(view, *member));
        said.extend(heard.map(|member| say(member, message.clone())));
    }
}

impl Villain for Twin {
    fn on_input(&mut self, stage: &Stage<'_>, input: &Input<Consortium>) -> Vec<Leaving> {
        let is_heard = match input {
            Input::Command(Command::Start) => {
                self.running = Some(stage.boot(&mut self.disk));
                self.timers.clear();
                true
            }
            Input::Command(Command::Connected(other) | Command::Disconnected(other))
            | Input::Message { from: other, .. } => self.half.has(&stage.ground.view, *other),
            Input::Command(Command::Submit(_)) => self.rng.per_mille(500),
            Input::Command(Command::Executed(_) | Command::Accuse(_)) | Input::Timer(_) => false,
            Input::Command(Command::Key(_) | Command::Enter(..) | Command::Elsewhere(..)) => false,
            Input::Command(Command::Taken(_)) => false,
            Input::Command(Command::Resave(_) | Command::Settle(_)) => false,
        };
        if !is_heard {
            return Vec::new();
        }

        let input = match input {
            Input::Command(command) => Input::Command(command.clone()),
            Input::Timer(timer) => Input::Timer(*timer),
            Input::Message { from, message } => Input::Message {
                from: *from,
                message: message.clone(),
            },
        };
        self.input(stage, input)
    }

    fn twist(&mut self, stage: &Stage<'_>, leaving: Vec<Leaving>) -> Vec<Leaving> {
        let view = &stage.ground.view;
        let mut left = Vec::new();
        for what in leaving {
            match what {
                Leaving::Send(to, message) => {
                    let heard = receivers(view, stage.me, to).into_iter();
                    let heard = heard.filter(|member| !self.half.has(view, *member));
                    left.extend(heard.map(|member| say(member, message.clone())));
                }
                other => left.push(other),
            }
        }
        left
    }

    fn wake(&mut self, stage: &Stage<'_>, number: u64) -> Vec<Leaving> {
        let Some(timer) = self.timers.remove(&number) else {
            return Vec::new();
        };
        let Some(running) = &mut self.running else {
            return Vec::new();
        };
        if !running.take_timer(&timer, number) {
            return Vec::new();
        }

        self.input(stage, Input::Timer(timer))
    }
}
