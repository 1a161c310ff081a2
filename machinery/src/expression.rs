//! The CEL conditions of interceptor rules. Start at [`Expression::compile`].
//!
//! [`policy_expression`] compiles and evaluates them.
//!
//! Conditions use the variables `pod` and `namespace`. `namespace` is a reserved word of CEL, so
//! [`reserved`] substitutes another identifier before parsing.

mod keys;
mod reserved;
pub(crate) mod schemas;

use serde_json::Value;

use crate::policy_expression::{
    self, Decisions, Declarations, Dialect, Input, MAX_SOURCE_BYTES, Pool, Program, Scope,
};

/// The variables of conditions: the pod and its namespace.
const VARIABLES: [&str; 2] = ["pod", "namespace"];

/// Why an expression is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The source has too many bytes.
    #[error("may not be more than {MAX_SOURCE_BYTES} bytes")]
    TooLong,
    /// The expression has too many of something.
    #[error("is too complex: more than {max} {what}")]
    TooComplex {
        /// What exceeds the limit.
        what: &'static str,
        /// The limit.
        max: usize,
    },
    /// The source is not valid CEL.
    #[error("{0}")]
    Syntax(String),
    /// The expression uses an undeclared variable.
    #[error("undeclared reference to '{0}'")]
    UndeclaredVariable(String),
    /// The expression calls an undeclared function.
    #[error("undeclared reference to function '{0}'")]
    UndeclaredFunction(String),
    /// The expression cannot evaluate to a boolean.
    #[error("must evaluate to bool")]
    NotBoolean,
    /// The library panicked, or no thread was left.
    #[error("could not be compiled")]
    Failed,
}

/// Why an expression could not be evaluated. Callers must not treat this as true or false.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EvaluateError {
    /// Evaluation failed on these variables, for example because of a missing key.
    #[error("{0}")]
    Execution(String),
    /// The result is not a boolean.
    #[error("must evaluate to bool")]
    NotBoolean,
    /// The library panicked, or no thread was left.
    #[error("could not be evaluated")]
    Failed,
}

/// A compiled condition over a pod and its namespace.
///
/// ```
/// use drydock_machinery::expression::Expression;
/// use serde_json::json;
///
/// let expression = Expression::compile("pod.metadata.name.startsWith('web-')").unwrap();
/// let pod = json!({"metadata": {"name": "web-0"}});
/// assert_eq!(expression.evaluate(&[("pod", &pod)]), Ok(true));
/// ```
#[derive(Debug)]
pub struct Expression {
    program: Program,
    dialect: Dialect,
}

/// The threads of conditions: they share none with policies of the cluster, whose cost others decide.
static THREADS: Pool = Pool::new("cel", 2);
/// The threads of hooks, so that the expressions of tenants delay no rule and no rollout.
static HOOK_THREADS: Pool = Pool::new("cel-hooks", 2);

fn threads(dialect: Dialect) -> &'static Pool {
    if dialect == Dialect::Hook {
        &HOOK_THREADS
    } else {
        &THREADS
    }
}

impl Expression {
    /// Compiles a condition over `pod` and `namespace`. Blocks for milliseconds: cache the result.
    ///
    /// # Errors
    /// The first reason to reject it.
    pub fn compile(source: &str) -> Result<Self, CompileError> {
        Self::compile_as(Dialect::Rule, &VARIABLES, source)
    }

    /// Compiles a gate or trigger over these variables.
    pub(crate) fn compile_over(variables: &[&'static str], source: &str) -> Result<Self, CompileError> {
        Self::compile_as(Dialect::Rollout, variables, source)
    }

    pub(crate) fn compile_as(
        dialect: Dialect,
        variables: &[&'static str],
        source: &str,
    ) -> Result<Self, CompileError> {
        let source = reserved::replace(source);
        let variables: Vec<&str> = variables.iter().copied().map(reserved::stand_in).collect();
        let compile = move || {
            let declarations = Declarations {
                variables: &variables,
                ..Declarations::default()
            };
            let program = Program::compile_as(dialect, &source, &declarations)
                .map_err(|error| with_key_advice(rejection(error), &source))?;
            if !program.may_be_boolean() {
                return Err(CompileError::NotBoolean);
            }
            Ok(Self { program, dialect })
        };
        threads(dialect).run(compile).unwrap_or(Err(CompileError::Failed))
    }

    /// Evaluates the condition. Blocks until it is done, which includes waiting for other evaluations: call it where
    /// blocking is allowed.
    pub fn evaluate(&self, variables: &[(&str, &Value)]) -> Result<bool, EvaluateError> {
        self.evaluate_counting(variables).0
    }

    /// As [`Self::evaluate`], with the work that it took.
    pub(crate) fn evaluate_counting(
        &self,
        variables: &[(&str, &Value)],
    ) -> (Result<bool, EvaluateError>, u64) {
        let (program, input) = (self.program.clone(), input(variables));
        threads(self.dialect)
            .run(move || run(&program, &input))
            .unwrap_or((Err(EvaluateError::Failed), 0))
    }

    /// Evaluates the conditions of several rules, each list up to its first false condition. Converting the variables and
    /// changing threads cost more than a usual condition, so both happen once. Blocks.
    pub(crate) fn evaluate_lists<'a>(
        lists: impl Iterator<Item = impl Iterator<Item = &'a Self>>,
        variables: &[(&str, &Value)],
    ) -> Option<Vec<Vec<Result<bool, EvaluateError>>>> {
        let programs = lists.map(|list| list.map(|one| one.program.clone()).collect());
        let (lists, input): (Vec<Vec<Program>>, _) = (programs.collect(), input(variables));
        let until_false = move |programs: Vec<Program>| {
            let mut results = Vec::new();
            for program in &programs {
                results.push(run(program, &input).0);
                if results.last() == Some(&Ok(false)) {
                    break;
                }
            }
            results
        };
        THREADS.run(move || lists.into_iter().map(until_false).collect())
    }

    /// Warnings about likely mistakes of the expression at `field`, whose variable has this schema. Blocks.
    pub(crate) fn warnings(
        &self,
        field: &str,
        variable: &'static str,
        schema: schemas::Schema,
    ) -> Vec<String> {
        let program = self.program.clone();
        let lint = move || policy_expression::lint::mistakes(&program, variable, schema);
        let mistakes = threads(self.dialect).run(lint).unwrap_or_default();
        mistakes
            .iter()
            .map(|mistake| format!("{field}: {mistake}"))
            .collect()
    }
}

fn input(variables: &[(&str, &Value)]) -> Input {
    let mut input = Input::default();
    for (name, value) in variables {
        input.set(
            reserved::stand_in(name),
            policy_expression::Value::from_json(value),
        );
    }
    input
}

/// The result of a condition, and the work that it took. Needs a thread of a [`Pool`].
fn run(program: &Program, input: &Input) -> (Result<bool, EvaluateError>, u64) {
    let decisions = Decisions::new();
    let mut scope = Scope::new(input, &[], &decisions);
    let result = match scope.evaluate_alone(program) {
        Ok(policy_expression::Value::Bool(result)) => Ok(result),
        Ok(_) => Err(EvaluateError::NotBoolean),
        Err(error) => Err(EvaluateError::Execution(one_line(&error))),
    };
    (result, scope.work())
}

fn rejection(error: policy_expression::CompileError) -> CompileError {
    use policy_expression::CompileError as Cause;
    match error {
        Cause::TooComplex { what: "bytes", .. } => CompileError::TooLong,
        Cause::TooComplex { what, max } => CompileError::TooComplex { what, max },
        Cause::Syntax(message) => CompileError::Syntax(one_line(&message)),
        Cause::UndeclaredVariable(name) => CompileError::UndeclaredVariable(reserved::restore(&name)),
        // Without `JSONPatch{}`, only `variables` has declared fields.
        Cause::UndeclaredField(_) => CompileError::UndeclaredVariable("variables".to_owned()),
        Cause::UndeclaredFunction(name) => CompileError::UndeclaredFunction(reserved::restore(&name)),
        Cause::Failed => CompileError::Failed,
    }
}

/// CEL reads `labels.redis-role` as a subtraction, and complains of the wrong thing.
fn with_key_advice(error: CompileError, source: &str) -> CompileError {
    let advice = match &error {
        CompileError::UndeclaredVariable(name) => keys::advice(source, Some(name)),
        CompileError::Syntax(_) => keys::advice(source, None),
        _ => None,
    };
    match advice {
        Some(advice) => CompileError::Syntax(format!("{error}; {}", one_line(&advice))),
        None => error,
    }
}

/// Joins the lines of a library message, which contains source excerpts, since a cause of a `Status` is one line.
fn one_line(text: &str) -> String {
    const MAX_CHARACTERS: usize = 512;
    let words: Vec<&str> = text.split_whitespace().collect();
    reserved::restore(&words.join(" "))
        .chars()
        .take(MAX_CHARACTERS)
        .collect()
}

#[cfg(test)]
mod tests;
