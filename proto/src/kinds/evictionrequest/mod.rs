//! EvictionRequest: asks that one pod leaves its node. Interceptors act one at a time, in order; the last one calls the
//! eviction API.

pub mod evacuation;
mod single;
pub mod v1alpha1;
mod v1alpha3;

use serde_json::Value;

use super::{Kind, Scope, Version};

/// Sets the interceptors of a stored request that has none: the first name acts first.
pub fn declare_interceptors(request: &mut Value, names: &[String]) {
    single::declare(request, names);
}

/// The names, scope and versions of the kind.
pub const KIND: Kind = Kind {
    kind: "EvictionRequest",
    plural: "evictionrequests",
    singular: "evictionrequest",
    short_names: &["er"],
    categories: &["drydock"],
    scope: Scope::Namespaced,
    description: "EvictionRequest requests the graceful eviction of one pod. The pod's interceptors, such as a surge or a \
                  hook, run one at a time. If the pod is still there after them, Drydock calls the eviction API.",
    versions: &[
        Version::stored("v1alpha3", v1alpha3::spec_schema, v1alpha3::status_schema),
        v1alpha1::VERSION,
        evacuation::VERSION,
    ],
};

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kinds::{Context, Conversion};

    /// Conversions precede validation, so they get lists of any length. Quadratic work on these would take minutes.
    const LONG: usize = 50_000;

    fn long(item: impl Fn(usize) -> Value) -> Value {
        (0..LONG).map(item).collect()
    }

    fn named() -> Value {
        long(|n| json!({"name": format!("n{n}")}))
    }

    fn to_hub(version: &Version, mut object: Value, stored: Option<&Value>) -> Value {
        let Conversion::Functions { to_hub, .. } = version.conversion else {
            panic!("not an older version");
        };
        to_hub(&mut object, &Context { stored, now: "" }).unwrap();
        object
    }

    #[test]
    fn long_lists_of_interceptors_are_converted() {
        let interceptors = long(|n| json!({"name": format!("n{}", LONG - 1 - n)}));
        let evacuators = long(|n| json!({"evacuatorClass": format!("n{n}"), "priority": LONG - n}));
        let expected = json!({"targetInterceptors": named(), "interceptors": named()});
        for (version, spec) in [
            (v1alpha1::VERSION, json!({"interceptors": interceptors})),
            (evacuation::VERSION, json!({"evacuators": evacuators})),
        ] {
            assert_eq!(to_hub(&version, json!({"spec": spec}), None)["status"], expected);
        }
    }

    #[test]
    fn long_lists_of_requesters_keep_their_hidden_fields() {
        let requesters = long(|n| json!({"name": format!("n{n}"), "hidden": n}));
        let stored = json!({"spec": {"requesters": requesters}});
        let sent = json!({"spec": {"requesters": named()}});
        assert_eq!(to_hub(&v1alpha1::VERSION, sent, Some(&stored)), stored);
    }

    #[test]
    fn long_lists_of_instigators_keep_their_requesters() {
        let stored = json!({"spec": {"requesters": named()}});
        let finalizers = long(|n| json!(format!("{}n{n}", evacuation::INSTIGATOR_PREFIX)));
        let sent = json!({"metadata": {"finalizers": finalizers}});
        assert_eq!(
            to_hub(&evacuation::VERSION, sent, Some(&stored))["spec"],
            stored["spec"]
        );
    }

    #[test]
    fn declaring_keeps_the_reports_of_interceptors_and_adds_no_entry_twice() {
        let reported = json!({"name": "b", "message": "working"});
        let mut request = json!({"status": {"interceptors": [reported]}});
        declare_interceptors(&mut request, &["a", "b", "a"].map(str::to_owned));
        assert_eq!(
            request["status"]["interceptors"],
            json!([reported, {"name": "a"}])
        );
    }
}
