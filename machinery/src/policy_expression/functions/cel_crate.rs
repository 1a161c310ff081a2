//! The two things for which functions of the `cel` crate are called: its time zone database, and its conversions.

use std::sync::{Arc, LazyLock};

use cel::common::ast::{CallExpr, Expr, LiteralValue};
use cel::{Context, Env, IdedExpr, Value};

/// `timestamp(time).getter(zone)`; `None` if the zone is unknown.
pub(super) fn in_zone(time: jiff::Timestamp, getter: &str, zone: &str) -> Option<i64> {
    let time = call(None, "timestamp", literal(&time.to_string()));
    match resolve(&call(Some(time), getter, literal(zone)))? {
        Value::Int(part) => Some(part),
        _ => None,
    }
}

/// `string(conversion(text))`: the standard spelling of a text that the crate can convert.
pub(super) fn normalized(conversion: &str, text: &str) -> Option<Arc<String>> {
    match resolve(&call(None, "string", call(None, conversion, literal(text))))? {
        Value::String(text) => Some(text),
        _ => None,
    }
}

fn resolve(expression: &IdedExpr) -> Option<Value> {
    static STANDARD: LazyLock<Arc<Env>> = LazyLock::new(|| Arc::new(Env::stdlib()));
    Value::resolve(expression, &Context::with_env(Arc::clone(&STANDARD))).ok()
}

fn call(target: Option<IdedExpr>, function: &str, argument: IdedExpr) -> IdedExpr {
    let expr = Expr::Call(CallExpr {
        func_name: function.to_owned(),
        target: target.map(Box::new),
        args: vec![argument],
    });
    IdedExpr { id: 0, expr }
}

fn literal(text: &str) -> IdedExpr {
    let expr = Expr::Literal(LiteralValue::String(text.to_owned().into()));
    IdedExpr { id: 0, expr }
}
