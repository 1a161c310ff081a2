//! CEL as Kubernetes evaluates it in admission policies; interceptor rules use it too. Start at [`Program::compile`] and [`Scope`].
//!
//! The CEL library parses expressions and expands their macros. Its evaluator can limit iterations but not cost, words its errors
//! differently, and lacks the types that policies construct. So expressions are evaluated here, with Kubernetes' functions,
//! messages, costs and limits: 1,000,000 units for an expression, and a budget for all expressions of a policy.
//!
//! Types are those of values: an expression is not type-checked before it is evaluated, since kube-apiserver has checked it
//! when the policy was created. Names and functions are checked: what is unknown here cannot be compiled.
//!
//! Functions (`functions`): the standard library; the extended libraries of strings (version 2) and lists (version 3), sets,
//! optional values and loops with two variables; those of Kubernetes: lists, regular expressions, URLs, quantities, IP
//! addresses, ranges of them, semantic versions, named formats, authorization checks, and for policies that change objects
//! `Object{}`, `JSONPatch{}` and `jsonpatch.escapeKey`. Kubernetes has no others: not `math`, `base64` nor `cel.bind`.
//! `machinery/tests/cel_probes.txt` compares them with kube-apiserver.
//!
//! Parsing and evaluation are recursive, so both run on threads with large stacks, on which the limits of [`check`]
//! fit several times.

mod check;
mod dialect;
mod equality;
mod eval;
mod functions;
mod large_stack;
pub(crate) mod lint;
mod macros;
mod meter;
mod operation;
mod program;
mod scope;
mod types;
mod value;

use std::sync::Arc;

pub use self::check::{CompileError, Declarations};
pub(crate) use self::dialect::Dialect;
pub(crate) use self::large_stack::Pool;
pub(crate) use self::program::MAX_SOURCE_BYTES;
pub use self::program::{Program, THREADS, evaluating};
pub use self::scope::{Composed, Input, Scope, Stop};
pub use self::types::access::{AccessCheck, Check, Decision, Decisions, ResourceSubject, Subject};
pub use self::types::quantity::Quantity;
pub use self::value::{Key, Map, Struct, Value};

/// The budget of all expressions of a policy with one binding and one parameter object.
pub const POLICY_BUDGET: u64 = 10_000_000;
/// The budget of the match conditions of a policy or webhook.
pub const MATCH_CONDITIONS_BUDGET: u64 = 2_500_000;

/// Fuzz target: compiles any text and evaluates it over an object.
///
/// # Panics
/// If the evaluation panics, which is a bug.
pub fn fuzz_evaluate(bytes: &[u8]) {
    let Ok(source) = std::str::from_utf8(bytes) else {
        return;
    };
    let declarations = Declarations {
        variables: &["object", "oldObject", "authorizer"],
        composed: &[],
        patch_types: true,
    };
    let Ok(program) = Program::compile(source, &declarations) else {
        return;
    };
    let work = move || {
        let object = serde_json::json!({
            "metadata": {"name": "web-0", "labels": {"app": "web"}},
            "spec": {"list": [1, 2, 3], "ratio": 1.5, "quantity": "1.5Gi", "ip": "10.0.0.1"},
        });
        let mut input = Input::default();
        input.set("object", Value::from_json(&object));
        input.set("oldObject", Value::Null);
        input.set("authorizer", Value::Check(Arc::new(Check::default())));
        let decisions = Decisions::new();
        let mut budget = POLICY_BUDGET;
        let value = Scope::new(&input, &[], &decisions).evaluate(&program, &mut budget);
        if let Ok(Ok(value)) = value {
            // Whatever an expression makes can be shown.
            drop(value.to_json());
        }
    };
    assert!(evaluating(work).is_some(), "an evaluation panicked");
}

#[cfg(test)]
mod tests;
