//! Where a surge stands among the hooks of a pod.

use drydock_client::evictioninterceptor::DEFAULT_PRIORITY;
use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR};

use super::Interceptor;

/// Moves the surges directly before the first acting hook, so that the replacement serves before the pod hands over.
///
/// A hook above the default priority stays ahead: that is how its owner says that the replacement needs the hand-over.
pub(super) fn move_before_hand_over(order: &mut Vec<Interceptor>, acting_hooks: &[&str]) {
    let is_hand_over = |one: &Interceptor| {
        acting_hooks.contains(&one.name.as_str()) && one.priority <= Some(DEFAULT_PRIORITY)
    };
    let Some((index, hook)) = order.iter().enumerate().find(|(_, one)| is_hand_over(one)) else {
        return;
    };
    let moved = format!(", moved before {}", hook.source);
    let is_surge =
        |one: &mut Interceptor| [DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR].contains(&one.name.as_str());
    let mut surges: Vec<_> = order.extract_if(index.., is_surge).collect();
    for surge in &mut surges {
        surge.source.push_str(&moved);
    }
    order.splice(index..index, surges);
}

#[cfg(test)]
mod tests {
    use super::super::{Declarations, RuleSource, resolve};
    use super::*;
    use crate::names::AllowedNames;

    /// The first labels of the names, in order. Hooks whose names begin with `call` act.
    fn order(hooks: &[(&str, i32)]) -> String {
        let source = |name, priority| RuleSource {
            name,
            priority,
            is_controller: false,
        };
        let names: Vec<_> = hooks
            .iter()
            .map(|hook| format!("{}.hook.drydock", hook.0))
            .collect();
        let declarations = Declarations {
            rules: names
                .iter()
                .zip(hooks)
                .map(|(name, hook)| source(name.as_str(), hook.1))
                .collect(),
            built_in: vec![
                source(DEPLOYMENT_INTERCEPTOR, 10_000),
                source(HPA_INTERCEPTOR, 9000),
            ],
            ..Declarations::default()
        };
        let acting: Vec<_> = names
            .iter()
            .map(String::as_str)
            .filter(|name| name.starts_with("call"))
            .collect();
        let mut order = resolve(&declarations, &acting, &AllowedNames::default()).interceptors;
        order.pop();
        let labels: Vec<_> = order
            .iter()
            .filter_map(|one| one.name.split('.').next())
            .collect();
        labels.join(" ").replace("horizontalpodautoscaler", "hpa")
    }

    #[test]
    fn surges_move_before_the_first_acting_hook_up_to_the_default_priority_and_never_later() {
        for (hooks, expected) in [
            (&[("wait", 20_000)][..], "wait deployment hpa"),
            (&[("call", 20_000), ("wait", 20_000)], "wait deployment hpa call"),
            (&[("call", 20_000), ("wait", 15_000)], "deployment hpa call wait"),
            (&[("call", 20_001)], "call deployment hpa"),
            (
                &[("call", 20_001), ("call2", 11_000)],
                "call deployment hpa call2",
            ),
            (&[("wait", 9800), ("call", 9500)], "deployment wait hpa call"),
            (&[("wait", 500), ("call", 100)], "deployment hpa wait call"),
        ] {
            assert_eq!(order(hooks), expected);
        }
    }
}
