//! Where the DaemonSet interceptor stands among the hooks of a pod.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::DAEMON_SET_INTERCEPTOR;

use super::Interceptor;

/// Moves the DaemonSet interceptor behind the last hook. It ends the pod, so a hook after it would never run.
pub(super) fn move_after_hooks(order: &mut [Interceptor]) {
    let evictor = order.iter().position(|one| one.name == DAEMON_SET_INTERCEPTOR);
    let last_hook = order.iter().rposition(|one| hook_name(&one.name).is_some());
    if let Some((evictor, last_hook)) = evictor.zip(last_hook)
        && evictor < last_hook
        && let Some(passed) = order.get_mut(evictor..=last_hook)
    {
        passed.rotate_left(1);
    }
}

#[cfg(test)]
mod tests {
    use drydock_client::evictionrequest::IMPERATIVE_EVICTION;

    use super::super::{Declarations, RuleSource, resolve};
    use super::*;
    use crate::names::AllowedNames;

    #[test]
    fn a_hook_of_any_priority_runs_before_the_pod_of_a_daemon_set_ends() {
        let (high, low, other) = ("high.hook.drydock", "low.hook.drydock", "other.example.com");
        let rules = [(high, 20_000), (low, 5000), (other, 1000)].map(|(name, priority)| RuleSource {
            name,
            priority,
            is_controller: false,
        });
        let declarations = Declarations {
            rules: rules.into(),
            has_daemon_set: true,
            ..Declarations::default()
        };
        let order = resolve(&declarations, &[], &AllowedNames::default()).interceptors;
        let names: Vec<_> = order.iter().map(|one| one.name.as_str()).collect();
        assert_eq!(
            names,
            [high, low, DAEMON_SET_INTERCEPTOR, other, IMPERATIVE_EVICTION]
        );
    }
}
