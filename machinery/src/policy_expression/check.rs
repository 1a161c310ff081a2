//! Static checks of a parsed expression. Every node is visited once.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, StructExpr, operators};

use super::dialect::Dialect;
use super::functions;

/// Why an expression cannot be compiled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompileError {
    /// The expression has too much of something.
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
    /// The expression uses an undeclared variable or type.
    #[error("undeclared reference to '{0}'")]
    UndeclaredVariable(String),
    /// The expression uses an undeclared field.
    #[error("undefined field '{0}'")]
    UndeclaredField(String),
    /// The expression calls an undeclared function.
    #[error("undeclared reference to function '{0}'")]
    UndeclaredFunction(String),
    /// The library panicked, or no thread was left.
    #[error("could not be compiled")]
    Failed,
}

/// The names that an expression may use.
#[derive(Debug, Clone, Copy, Default)]
pub struct Declarations<'a> {
    /// Variables: `object`, `params`.
    pub variables: &'a [&'a str],
    /// The names of `variables.name`.
    pub composed: &'a [&'a str],
    /// Whether `Object{}` and `JSONPatch{}` exist.
    pub patch_types: bool,
}

/// The maximum number of parts of an expression.
pub(super) const MAX_NODES: usize = 8 * 1024;
/// Evaluation is recursive: this many levels need a fraction of its stack.
pub(super) const MAX_DEPTH: usize = 1_024;

/// Operators and functions that are part of the evaluation.
const OPERATORS: [&str; 21] = [
    operators::ADD,
    operators::CONDITIONAL,
    operators::DIVIDE,
    operators::EQUALS,
    operators::GREATER,
    operators::GREATER_EQUALS,
    operators::IN,
    operators::INDEX,
    operators::LESS,
    operators::LESS_EQUALS,
    operators::LOGICAL_AND,
    operators::LOGICAL_NOT,
    operators::LOGICAL_OR,
    operators::MODULO,
    operators::MULTIPLY,
    operators::NEGATE,
    operators::NOT_EQUALS,
    operators::NOT_STRICTLY_FALSE,
    operators::OPT_INDEX,
    operators::OPT_SELECT,
    operators::SUBSTRACT,
];

/// Checks all nodes of an expression.
pub(super) fn check(
    root: &IdedExpr,
    declarations: &Declarations<'_>,
    dialect: Dialect,
) -> Result<(), CompileError> {
    let mut checker = Checker {
        declarations,
        dialect,
        locals: Vec::new(),
        nodes: 0,
    };
    checker.node(root, 0)
}

struct Checker<'a> {
    declarations: &'a Declarations<'a>,
    dialect: Dialect,
    /// Variables of loops.
    locals: Vec<&'a str>,
    nodes: usize,
}

impl<'a> Checker<'a> {
    fn node(&mut self, node: &'a IdedExpr, depth: usize) -> Result<(), CompileError> {
        self.nodes += 1;
        for (count, max, what) in [(self.nodes, MAX_NODES, "parts"), (depth, MAX_DEPTH, "levels")] {
            if count > max {
                return Err(CompileError::TooComplex { what, max });
            }
        }
        let depth = depth + 1;
        match &node.expr {
            Expr::Unspecified => Err(CompileError::Syntax("an expression is missing".to_owned())),
            Expr::Literal(_) => Ok(()),
            Expr::Ident(name) => self.name(name),
            Expr::Select(select) => match &select.operand.expr {
                Expr::Ident(root) if root == "variables" && !self.locals.contains(&"variables") => {
                    if self.declarations.composed.contains(&select.field.as_str()) {
                        return Ok(());
                    }
                    Err(CompileError::UndeclaredField(select.field.clone()))
                }
                _ if functions::type_selected(select).is_some() => Ok(()),
                _ => self.node(&select.operand, depth),
            },
            Expr::List(list) => list
                .elements
                .iter()
                .try_for_each(|element| self.node(element, depth)),
            Expr::Map(map) => map.entries.iter().try_for_each(|entry| match &entry.expr {
                EntryExpr::MapEntry(entry) => {
                    self.node(&entry.key, depth)?;
                    self.node(&entry.value, depth)
                }
                EntryExpr::StructField(field) => self.node(&field.value, depth),
            }),
            Expr::Struct(message) => self.message(message, depth),
            Expr::Call(call) => self.call(call, depth),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension, depth),
        }
    }

    fn name(&self, name: &str) -> Result<(), CompileError> {
        let global = name.trim_start_matches('.');
        let declared = self.locals.contains(&name)
            || self.declarations.variables.contains(&global)
            || self.dialect.tolerates_identifier(name)
            || functions::type_named(global).is_some();
        if declared {
            return Ok(());
        }
        Err(CompileError::UndeclaredVariable(name.to_owned()))
    }

    fn message(&mut self, message: &'a StructExpr, depth: usize) -> Result<(), CompileError> {
        let name = message.type_name.as_str();
        let known = name == "Object" || name == "JSONPatch" || name.starts_with("Object.");
        if !self.declarations.patch_types || !known {
            return Err(CompileError::UndeclaredVariable(name.to_owned()));
        }
        message.entries.iter().try_for_each(|entry| match &entry.expr {
            EntryExpr::StructField(field) => {
                let fields = ["op", "path", "from", "value"];
                if name == "JSONPatch" && !fields.contains(&field.field.as_str()) {
                    return Err(CompileError::UndeclaredField(field.field.clone()));
                }
                self.node(&field.value, depth)
            }
            EntryExpr::MapEntry(entry) => self.node(&entry.value, depth),
        })
    }

    fn call(&mut self, call: &'a CallExpr, depth: usize) -> Result<(), CompileError> {
        let mut name = call.func_name.trim_start_matches('.').to_owned();
        let mut target = call.target.as_deref();
        // The expansion of `optMap` calls `optional.of` by its full name, without a target.
        let member = target.is_some() || name.contains('.');
        if let Some(qualified) = target.and_then(|target| functions::namespaced(target, &name)) {
            name = qualified;
            target = None;
        }
        let is_operator = OPERATORS.contains(&name.as_str()) || name == "cel.@mapInsert";
        // Only policies that change objects have the function.
        let hidden = name == "jsonpatch.escapeKey" && !self.declarations.patch_types;
        let known = is_operator
            || functions::exists(&name, member, call.args.len())
            || self.dialect.tolerates_call(&name);
        if !known || hidden {
            return Err(CompileError::UndeclaredFunction(name));
        }
        target
            .into_iter()
            .chain(&call.args)
            .try_for_each(|node| self.node(node, depth))
    }

    fn comprehension(&mut self, fold: &'a ComprehensionExpr, depth: usize) -> Result<(), CompileError> {
        self.node(&fold.iter_range, depth)?;
        self.node(&fold.accu_init, depth)?;
        let scope = self.locals.len();
        self.locals.push(&fold.accu_var);
        self.locals.push(&fold.iter_var);
        self.locals.extend(fold.iter_var2.as_deref());
        self.node(&fold.loop_cond, depth)?;
        self.node(&fold.loop_step, depth)?;
        self.locals.truncate(scope + 1);
        let result = self.node(&fold.result, depth);
        self.locals.truncate(scope);
        result
    }
}
