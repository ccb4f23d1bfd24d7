//! Generates, runs and shrinks a sequence of actions.

use std::fmt;

use super::actions::{self, Action};
use super::dice::Dice;
use super::world::{Violation, World};

const STEPS: usize = 50;

/// Actions, each with the seed of its choices.
#[derive(Clone)]
pub(super) struct Case(Vec<(&'static Action, u64)>);

pub(super) struct Failure {
    violation: Violation,
    /// The number of steps up to the violation.
    steps: usize,
    transcript: Vec<String>,
}

impl Case {
    /// Each case uses only some of the actions, so that these meet often (swarm testing).
    pub(super) fn generate(seed: u64, number: u64) -> Self {
        let dice = Dice::new((seed, number));
        let enabled = actions::ALL.iter().filter(|action| dice.roll() % 100 < action.percent);
        let weighted = Vec::from_iter(enabled.flat_map(|action| vec![action; action.weight]));
        let steps = (0..STEPS).map(|_| dice.pick(&weighted)).chain(actions::ENDING);
        Self(steps.map(|action| (action, dice.roll())).collect())
    }

    /// Returns the names of the actions that succeeded, and the events that they counted.
    pub(super) fn run(&self) -> Result<Vec<&'static str>, Failure> {
        let mut world = World::new();
        for (steps, (action, seed)) in (1..).zip(&self.0) {
            world.dice = Dice::new(seed);
            world.transcript.push(format!("{steps}. {}", action.name));
            if (action.run)(&mut world).is_some() {
                world.events.push(action.name);
            }
            if let Some(violation) = world.violation {
                return Err(Failure { violation, steps, transcript: world.transcript });
            }
            world.cluster.tick();
        }
        Ok(world.events)
    }

    /// Removes ever shorter runs of steps, until the violation needs every remaining one.
    pub(super) fn shrink(mut self, mut failure: Failure) -> Failure {
        self.0.truncate(failure.steps);
        let mut length = self.0.len().div_ceil(2);
        loop {
            let before = self.0.len();
            for start in (0..before).step_by(length).rev() {
                let mut shorter = self.clone();
                shorter.0.drain(start..self.0.len().min(start + length));
                if let Err(other) = shorter.run()
                    && other.violation.property == failure.violation.property
                {
                    (self, failure) = (shorter, other);
                }
            }
            if length == 1 && self.0.len() == before {
                return failure;
            }
            length = length.div_ceil(2);
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { property, evidence } = &self.violation;
        writeln!(f, "expected that {property}\n{}\nBut {evidence}", self.transcript.join("\n"))
    }
}
