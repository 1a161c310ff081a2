//! Compiled expressions, and the threads on which they are compiled and evaluated.

use std::sync::Arc;

use cel::IdedExpr;
use cel::common::ast::{Expr, LiteralValue};

use super::check::{self, CompileError, Declarations};
use super::dialect::Dialect;
use super::large_stack::Pool;
use super::macros;

/// How many expressions of policies are compiled or evaluated at a time. More callers of [`evaluating`] block.
pub const THREADS: usize = 4;
static POOL: Pool = Pool::new("cel-policy", THREADS);

/// The maximum length of a source.
pub(crate) const MAX_SOURCE_BYTES: usize = 16 * 1024;

/// What may not be exceeded before parsing: a stack of 64 MiB takes several times as much.
const SCAN: ScanLimits = ScanLimits {
    bytes: MAX_SOURCE_BYTES,
    operators: 1_024,
    brackets: 48,
};

/// A compiled expression.
///
/// ```
/// use drydock_machinery::policy_expression::{Declarations, Decisions, Input, Program, Scope, Value};
///
/// let declarations = Declarations { variables: &["object"], ..Declarations::default() };
/// let program = Program::compile("object.name.startsWith('web-')", &declarations).unwrap();
/// let mut input = Input::default();
/// input.set("object", Value::from_json(&serde_json::json!({"name": "web-0"})));
/// let decisions = Decisions::new();
/// let value = Scope::new(&input, &[], &decisions).evaluate(&program, &mut 100).unwrap().unwrap();
/// assert!(value.equals(&Value::Bool(true)));
/// ```
#[derive(Debug, Clone)]
pub struct Program {
    source: Arc<str>,
    pub(super) tree: Arc<IdedExpr>,
    pub(super) dialect: Dialect,
}

impl Program {
    /// Compiles an expression. Blocks for milliseconds: keep the result.
    ///
    /// # Errors
    /// The first reason to reject it.
    pub fn compile(source: &str, declarations: &Declarations<'_>) -> Result<Self, CompileError> {
        Self::compile_as(Dialect::Policy, source, declarations)
    }

    pub(crate) fn compile_as(
        dialect: Dialect,
        source: &str,
        declarations: &Declarations<'_>,
    ) -> Result<Self, CompileError> {
        scan(source, &SCAN).map_err(|(what, max)| CompileError::TooComplex { what, max })?;
        let text: Arc<str> = source.into();
        let parsed = Arc::clone(&text);
        let parse = move || {
            let environment = macros::ENVIRONMENT.as_ref().map_err(|_| CompileError::Failed)?;
            let parser = environment.parser().enable_ident_escape_syntax(true);
            let parser = parser.max_recursion_depth(250);
            parser.parse(&parsed).map(Arc::new).map_err(|errors| {
                let words: Vec<String> = errors.to_string().split_whitespace().map(str::to_owned).collect();
                CompileError::Syntax(words.join(" ").chars().take(512).collect())
            })
        };
        let tree = POOL.run(parse).unwrap_or(Err(CompileError::Failed))?;
        let (variables, composed) = (owned(declarations.variables), owned(declarations.composed));
        let patch_types = declarations.patch_types;
        let checked = Arc::clone(&tree);
        let check = move || {
            let variables: Vec<&str> = variables.iter().map(String::as_str).collect();
            let composed: Vec<&str> = composed.iter().map(String::as_str).collect();
            let declarations = Declarations {
                variables: &variables,
                composed: &composed,
                patch_types,
            };
            check::check(&checked, &declarations, dialect)
        };
        POOL.run(check).unwrap_or(Err(CompileError::Failed))?;
        Ok(Self {
            source: text,
            tree,
            dialect,
        })
    }

    /// False if the outermost operation shows that the result is of another type.
    pub(crate) fn may_be_boolean(&self) -> bool {
        match &self.tree.expr {
            Expr::Literal(literal) => matches!(literal, LiteralValue::Boolean(_)),
            Expr::List(_) | Expr::Map(_) => false,
            Expr::Call(call) => {
                !["_+_", "_-_", "_*_", "_/_", "_%_", "-_", "size"].contains(&call.func_name.as_str())
            }
            _ => true,
        }
    }

    /// The expression as written.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// The message of an evaluation that failed.
    pub(super) fn failed(&self, error: &str) -> String {
        format!("expression '{}' resulted in error: {error}", self.source)
    }
}

/// What a source may have before it is parsed.
struct ScanLimits {
    bytes: usize,
    /// Every operator, dot and bracket may be a level of recursion in the parser.
    operators: usize,
    /// The parser's own limit does not count chains, and brackets need the most stack.
    brackets: usize,
}

/// Rejects sources that could overflow the parser, with what they have too much of and its limit. Characters in string
/// literals count too, so that no lexer is needed.
fn scan(source: &str, limits: &ScanLimits) -> Result<(), (&'static str, usize)> {
    if source.len() > limits.bytes {
        return Err(("bytes", limits.bytes));
    }
    let operators = source
        .bytes()
        .filter(|byte| b".[({+-*/%?:&|=<>!".contains(byte))
        .count();
    // `in` is the one binary operator that is a word.
    let operators = operators
        + source
            .split(|c: char| !c.is_alphanumeric() && c != '_')
            .filter(|word| *word == "in")
            .count();
    if operators > limits.operators {
        return Err(("operators", limits.operators));
    }
    let mut depth = 0_usize;
    for byte in source.bytes() {
        match byte {
            b'(' | b'[' | b'{' => depth += 1,
            b')' | b']' | b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth > limits.brackets {
            return Err(("nested brackets", limits.brackets));
        }
    }
    Ok(())
}

fn owned(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

/// Runs the evaluation of expressions on a thread with a large stack and waits for it: call it where blocking is allowed.
/// `None` if it panicked, or no thread was left.
pub fn evaluating<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    POOL.run(work)
}
