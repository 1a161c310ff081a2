//! The variables of the expressions of one policy, and their evaluation in turn.

use std::collections::BTreeMap;

use super::check::CompileError;
use super::eval::{Evaluator, Variables};
use super::meter::{Failure, Meter, Outcome};
use super::program::Program;
use super::types::access::{AccessCheck, Decisions};
use super::value::Value;

/// The variables that expressions of a policy see.
#[derive(Debug, Clone, Default)]
pub struct Input {
    roots: BTreeMap<String, Value>,
}

impl Input {
    /// Declares a variable, such as `object`.
    pub fn set(&mut self, name: &str, value: Value) {
        self.roots.insert(name.to_owned(), value);
    }
}

/// A variable that is itself an expression: `variables.name`.
#[derive(Debug)]
pub struct Composed {
    pub name: String,
    /// The expression, or why it cannot be compiled.
    pub program: Result<Program, CompileError>,
}

/// Why no more expressions can be evaluated.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Stop {
    /// The expressions of the policy together cost more than they may.
    #[error("validation failed due to running out of cost budget, no further validation rules will be run")]
    OutOfBudget,
    /// The answer to an authorization check is not known: ask for it and start again.
    #[error("the permission of a user is not known")]
    Undecided(Box<AccessCheck>),
}

/// The evaluation of the expressions of one policy with one set of variables.
#[derive(Debug)]
pub struct Scope<'s> {
    input: &'s Input,
    composed: &'s [Composed],
    decisions: &'s Decisions,
    /// The values of variables that were evaluated.
    known: BTreeMap<&'s str, Result<Value, String>>,
    /// What their evaluation cost since it was last counted.
    composed_cost: u64,
    /// The work of all evaluations.
    work: u64,
}

impl<'s> Scope<'s> {
    /// Starts the evaluation. `decisions` are the answers to authorization checks that are known.
    pub const fn new(input: &'s Input, composed: &'s [Composed], decisions: &'s Decisions) -> Self {
        Self {
            input,
            composed,
            decisions,
            known: BTreeMap::new(),
            composed_cost: 0,
            work: 0,
        }
    }

    /// Evaluates an expression and subtracts what it cost from the budget. The inner error is one of the expression, in the
    /// words of Kubernetes.
    pub fn evaluate(&mut self, program: &Program, budget: &mut u64) -> Result<Result<Value, String>, Stop> {
        let (outcome, cost) = self.run(program);
        let cost = cost.saturating_add(std::mem::take(&mut self.composed_cost));
        let value = match outcome {
            Ok(value) => Ok(value),
            Err(Failure::Error(error)) => Err(program.failed(&error)),
            Err(Failure::CostLimit) => Err(program.failed(COST_LIMIT)),
            Err(Failure::Undecided(check)) => return Err(Stop::Undecided(check)),
        };
        *budget = budget.checked_sub(cost).ok_or(Stop::OutOfBudget)?;
        Ok(value)
    }

    /// Evaluates an expression that shares no budget. The error does not quote the expression.
    pub(crate) fn evaluate_alone(&mut self, program: &Program) -> Result<Value, String> {
        self.run(program).0.map_err(|failure| match failure {
            Failure::Error(error) => error,
            Failure::CostLimit => COST_LIMIT.to_owned(),
            Failure::Undecided(check) => Stop::Undecided(check).to_string(),
        })
    }

    /// The work of the evaluations so far.
    pub(crate) const fn work(&self) -> u64 {
        self.work
    }

    fn run(&mut self, program: &Program) -> (Outcome, u64) {
        let meter = Meter::new(self.decisions, program.dialect);
        let mut evaluator = Evaluator {
            scope: self,
            meter,
            locals: Vec::new(),
        };
        let outcome = evaluator.evaluate(&program.tree);
        let (cost, work) = (evaluator.meter.cost(), evaluator.meter.work_done());
        self.work = self.work.saturating_add(work);
        (outcome, cost)
    }
}

impl Variables for Scope<'_> {
    fn root(&self, name: &str) -> Option<Value> {
        self.input.roots.get(name).cloned()
    }

    fn composed(&mut self, name: &str) -> Outcome {
        if let Some(value) = self.known.get(name) {
            return value.clone().map_err(Failure::Error);
        }
        // The last of several of the same name counts.
        let Some(variable) = self.composed.iter().rfind(|variable| variable.name == name) else {
            return Err(Failure::Error(format!("no such key: {name}")));
        };
        let value = match &variable.program {
            Err(error) => Err(format!(
                "composited variable \"{name}\" fails to compile: {error}"
            )),
            Ok(program) => {
                let (outcome, cost) = self.run(program);
                self.composed_cost = self.composed_cost.saturating_add(cost);
                let failed =
                    |error: &str| format!("composited variable \"{name}\" fails to evaluate: {error}");
                match outcome {
                    Ok(value) => Ok(value),
                    Err(Failure::Error(error)) => Err(failed(&error)),
                    Err(Failure::CostLimit) => Err(failed(COST_LIMIT)),
                    Err(undecided) => return Err(undecided),
                }
            }
        };
        self.known.insert(&variable.name, value.clone());
        value.map_err(Failure::Error)
    }
}

const COST_LIMIT: &str = "operation cancelled: actual cost limit exceeded";
