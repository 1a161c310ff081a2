//! Finds likely mistakes in an expression, as far as the types of its variable are known. Every node is visited once.

use cel::IdedExpr;
use cel::common::ast::{CallExpr, ComprehensionExpr, EntryExpr, Expr, LiteralValue, operators};

use super::program::Program;
use crate::excerpt;

/// How many mistakes of one expression are reported.
const MAX_MISTAKES: usize = 4;
/// How much of a path a message repeats.
const MAX_PATH_BYTES: usize = 128;
/// Stands for a key that is known only at evaluation.
const ANY_KEY: &str = "*";

/// A step from a value to one within it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Step<'a> {
    Key(&'a str),
    Item,
}

/// What a schema says about the value at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Bool,
    Number,
    String,
    List,
    Object,
    /// It may have any type, and so may what it contains.
    Any,
    /// The schema has no such field.
    Missing,
}

/// What is known about the value of a node.
#[derive(Debug, Clone)]
enum Type<'a> {
    Unknown,
    /// A value with this shape that is not part of the variable.
    Plain(Shape),
    /// The part of the variable at this path.
    Part(Shape, Vec<Step<'a>>),
    /// A list that is written out.
    Items(Vec<Type<'a>>),
    Optional(Box<Type<'a>>),
}

impl Type<'_> {
    /// The type in a sentence, if it is known.
    fn name(&self) -> Option<&'static str> {
        match self {
            Self::Unknown => None,
            Self::Items(_) => Some("a list"),
            Self::Optional(_) => Some("an optional value"),
            Self::Plain(shape) | Self::Part(shape, _) => match shape {
                Shape::Bool => Some("a bool"),
                Shape::Number => Some("a number"),
                Shape::String => Some("a string"),
                Shape::List => Some("a list"),
                Shape::Object => Some("a map"),
                Shape::Any | Shape::Missing => None,
            },
        }
    }

    /// The value of an optional, or the value itself.
    fn required(self) -> Self {
        match self {
            Self::Optional(inner) => *inner,
            other => other,
        }
    }
}

/// The likely mistakes of a program over one variable. It needs the stack of an evaluation.
pub(crate) fn mistakes(program: &Program, variable: &str, schema: fn(&[Step<'_>]) -> Shape) -> Vec<String> {
    let mut linter = Linter {
        variable,
        schema,
        locals: Vec::new(),
        mistakes: Vec::new(),
    };
    linter.node(&program.tree);
    linter.mistakes
}

struct Linter<'a> {
    variable: &'a str,
    schema: fn(&[Step<'_>]) -> Shape,
    /// Variables of loops, innermost last.
    locals: Vec<(&'a str, Type<'a>)>,
    mistakes: Vec<String>,
}

impl<'a> Linter<'a> {
    fn node(&mut self, node: &'a IdedExpr) -> Type<'a> {
        match &node.expr {
            Expr::Literal(LiteralValue::Boolean(_)) => Type::Plain(Shape::Bool),
            Expr::Literal(LiteralValue::String(_)) => Type::Plain(Shape::String),
            Expr::Literal(LiteralValue::Int(_) | LiteralValue::UInt(_) | LiteralValue::Double(_)) => {
                Type::Plain(Shape::Number)
            }
            Expr::Ident(name) => match self.locals.iter().rfind(|(local, _)| local == name) {
                Some((_, known)) => known.clone(),
                None if name == self.variable => Type::Part(Shape::Object, Vec::new()),
                None => Type::Unknown,
            },
            Expr::Select(select) => {
                let operand = self.node(&select.operand);
                let member = self.member(operand, Some(&select.field));
                if select.test {
                    Type::Plain(Shape::Bool)
                } else {
                    member
                }
            }
            Expr::List(list) => {
                let items = list.elements.iter().map(|element| self.node(element).required());
                Type::Items(items.collect())
            }
            Expr::Map(map) => {
                for entry in &map.entries {
                    if let EntryExpr::MapEntry(entry) = &entry.expr {
                        self.node(&entry.key);
                        self.node(&entry.value);
                    }
                }
                Type::Plain(Shape::Object)
            }
            Expr::Call(call) => self.call(call),
            Expr::Comprehension(fold) => self.comprehension(fold),
            Expr::Literal(_) | Expr::Struct(_) | Expr::Unspecified => Type::Unknown,
        }
    }

    fn call(&mut self, call: &'a CallExpr) -> Type<'a> {
        let operands = call.target.as_deref().into_iter().chain(&call.args);
        let types: Vec<_> = operands.map(|operand| self.node(operand)).collect();
        let key = |index: usize| match &call.args.get(index)?.expr {
            Expr::Literal(LiteralValue::String(text)) => Some(text.inner()),
            _ => None,
        };
        match (call.func_name.as_str(), types.as_slice()) {
            (operators::INDEX, [operand, _]) => self.member(operand.clone(), key(1)),
            (operators::OPT_SELECT | operators::OPT_INDEX, [operand, _]) => {
                Type::Optional(Box::new(self.member(operand.clone().required(), key(1))))
            }
            ("value" | "orValue", [Type::Optional(inner), ..]) => (**inner).clone(),
            ("of", [.., inner]) => Type::Optional(Box::new(inner.clone())),
            (
                operators::EQUALS
                | operators::NOT_EQUALS
                | operators::LESS
                | operators::LESS_EQUALS
                | operators::GREATER
                | operators::GREATER_EQUALS,
                [a, b],
            ) => {
                self.compare(a, b);
                Type::Plain(Shape::Bool)
            }
            (operators::IN, [item, map @ Type::Part(Shape::Object, _)]) => {
                self.compare(item, &Type::Plain(Shape::String));
                self.member(map.clone(), key(0));
                Type::Plain(Shape::Bool)
            }
            (operators::IN, [item, list]) | ("includes", [list, item]) => {
                for candidate in self.items(list) {
                    self.compare(item, &candidate);
                }
                Type::Plain(Shape::Bool)
            }
            ("size" | "int" | "uint" | "double", _) => Type::Plain(Shape::Number),
            ("string" | "lowerAscii" | "upperAscii" | "trim", _) => Type::Plain(Shape::String),
            _ => Type::Unknown,
        }
    }

    fn comprehension(&mut self, fold: &'a ComprehensionExpr) -> Type<'a> {
        let range = self.node(&fold.iter_range);
        self.node(&fold.accu_init);
        let (key, value) = match range {
            Type::Part(Shape::Object, _) => (Type::Plain(Shape::String), self.member(range, None)),
            // With one variable, that of a loop over a list is the item.
            _ if fold.iter_var2.is_none() => (self.item(&range), Type::Unknown),
            _ => (Type::Unknown, self.item(&range)),
        };
        let depth = self.locals.len();
        self.locals.push((&fold.accu_var, Type::Unknown));
        self.locals.push((&fold.iter_var, key));
        self.locals
            .extend(fold.iter_var2.as_deref().map(|name| (name, value)));
        self.node(&fold.loop_step);
        self.locals.truncate(depth + 1);
        self.node(&fold.result);
        self.locals.truncate(depth);
        Type::Unknown
    }

    fn items(&self, list: &Type<'a>) -> Vec<Type<'a>> {
        match list {
            Type::Items(items) => items.clone(),
            other => vec![self.item(other)],
        }
    }

    /// The type of every item of a list of the variable.
    fn item(&self, list: &Type<'a>) -> Type<'a> {
        match list {
            Type::Part(Shape::List, path) => self.at(path, Step::Item),
            _ => Type::Unknown,
        }
    }

    fn at(&self, path: &[Step<'a>], step: Step<'a>) -> Type<'a> {
        let path = [path, &[step]].concat();
        match (self.schema)(&path) {
            Shape::Any => Type::Unknown,
            shape => Type::Part(shape, path),
        }
    }

    /// The type of a field, entry or item. `key` is `None` unless it is a constant string.
    fn member(&mut self, operand: Type<'a>, key: Option<&'a str>) -> Type<'a> {
        match (operand, key) {
            (Type::Optional(inner), _) => Type::Optional(Box::new(self.member(*inner, key))),
            (Type::Part(Shape::Missing, _), _) => Type::Unknown,
            (Type::Part(Shape::List, path), None) => self.at(&path, Step::Item),
            (Type::Part(Shape::Object, path), None) => self.at(&path, Step::Key(ANY_KEY)),
            (Type::Part(shape, path), Some(key)) => {
                let member = match shape {
                    Shape::Object => self.at(&path, Step::Key(key)),
                    _ => Type::Part(Shape::Missing, Vec::new()),
                };
                if matches!(member, Type::Part(Shape::Missing, _)) {
                    let key = excerpt::cut(key, MAX_PATH_BYTES);
                    self.report(format!("{} has no field '{key}'", self.spelled(&path)));
                }
                member
            }
            _ => Type::Unknown,
        }
    }

    fn compare(&mut self, a: &Type<'a>, b: &Type<'a>) {
        if let (Type::Optional(a), Type::Optional(b)) = (a, b) {
            return self.compare(a, b);
        }
        let (Some(left), Some(right)) = (a.name(), b.name()) else {
            return;
        };
        if left == right {
            return;
        }
        let described = |value: &Type<'a>, name: &str| match value {
            Type::Part(_, path) => format!("{} ({name})", self.spelled(path)),
            _ => name.to_owned(),
        };
        let (a, b) = (described(a, left), described(b, right));
        self.report(format!(
            "compares {a} with {b}, which is an error when it is evaluated"
        ));
    }

    fn spelled(&self, path: &[Step<'_>]) -> String {
        let steps = path.iter().flat_map(|step| match step {
            Step::Key(key) => [".", key],
            Step::Item => ["[", "]"],
        });
        let text: String = std::iter::once(self.variable).chain(steps).collect();
        excerpt::cut(&text, MAX_PATH_BYTES).into_owned()
    }

    fn report(&mut self, mistake: String) {
        if self.mistakes.len() < MAX_MISTAKES && !self.mistakes.contains(&mistake) {
            self.mistakes.push(mistake);
        }
    }
}
