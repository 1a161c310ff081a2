//! The order of interceptors from each source.

use std::collections::BTreeMap;

use super::*;

fn names(order: &Resolved) -> Vec<&str> {
    order.interceptors.iter().map(|one| one.name.as_str()).collect()
}

/// Checks the declared order (without imperative eviction) and how many declarations are faulty.
#[track_caller]
fn check(sources: &Declarations<'_>, expected: &[&str], faults: usize) -> Resolved {
    let order = resolve(sources, &[], &AllowedNames::default());
    let all = names(&order);
    let (last, declared) = all.split_last().unwrap();
    assert_eq!(*last, IMPERATIVE_EVICTION);
    assert_eq!(declared, expected);
    assert_eq!(order.unreadable.len() + order.warnings.len(), faults, "{order:?}");
    assert_eq!(order.excess, None);
    order
}

fn rule(name: &str, priority: i32) -> RuleSource<'_> {
    RuleSource {
        name,
        priority,
        is_controller: priority == CONTROLLER_PRIORITY,
    }
}

fn annotations(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let pairs = pairs.iter();
    pairs
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn priority(name: &str) -> String {
    format!("{}{name}", PRIORITY_ANNOTATION_PREFIXES[0])
}

#[test]
fn pod_without_declarations_has_only_imperative_eviction() {
    check(&Declarations::of_annotations(&annotations(&[])), &[], 0);
}

#[test]
fn spec_fields_keep_their_order_and_precede_the_list_annotation() {
    let annotations = annotations(&[(LIST_ANNOTATION, "a.example.com, z.example.com")]);
    let sources = Declarations {
        eviction_interceptors: vec!["y.example.com", "b.example.com"],
        eviction_responders: vec![("c.example.com", None), ("y.example.com", None)],
        ..Declarations::of_annotations(&annotations)
    };
    let expected = [
        "y.example.com",
        "b.example.com",
        "c.example.com",
        "a.example.com",
        "z.example.com",
    ];
    let order = check(&sources, &expected, 0);
    let from: Vec<&str> = order.interceptors.iter().map(|one| one.source.as_str()).collect();
    assert_eq!(from[0], "spec.evictionInterceptors");
    assert_eq!(from[2], "spec.evictionResponders");
    assert_eq!(
        from[3],
        "annotation evictionrequest.coordination.k8s.io/interceptors"
    );
    assert_eq!(from[5], "always last");
}

#[test]
fn annotations_and_rules_are_ordered_by_priority_then_name() {
    let annotations = annotations(&[
        (&priority("low.example.com"), "2000"),
        (&priority("deployment.apps.k8s.io"), "10000/controller"),
        (
            "evacuation.coordination.k8s.io/priority_old.example.com",
            "11000/app-specific",
        ),
        (LIST_ANNOTATION, "listed.example.com"),
    ]);
    let sources = Declarations {
        rules: vec![
            rule("b.example.com", 20_000),
            rule("a.example.com/sub", 20_000),
            rule("zero.example.com", 0),
        ],
        ..Declarations::of_annotations(&annotations)
    };
    let expected = [
        "a.example.com/sub",
        "b.example.com",
        "old.example.com",
        "listed.example.com",
        "deployment.apps.k8s.io",
        "low.example.com",
        "zero.example.com",
    ];
    let order = check(&sources, &expected, 0);
    let first = &order.interceptors[0];
    assert_eq!(
        (first.priority, first.source.as_str()),
        (Some(20_000), "evictioninterceptor/a.example.com.sub")
    );
}

#[test]
fn repeated_name_counts_once_at_its_highest_position() {
    let annotations = annotations(&[
        (&priority("a.example.com"), "5"),
        (LIST_ANNOTATION, "b.example.com,a.example.com"),
    ]);
    let sources = Declarations {
        rules: vec![rule("b.example.com", 1), rule("a.example.com", 100_000)],
        ..Declarations::of_annotations(&annotations)
    };
    check(&sources, &["a.example.com", "b.example.com"], 0);
}

#[test]
fn malformed_annotations_are_reported() {
    for value in [
        "",
        "high",
        "-1",
        "100001",
        "10000",
        "5000/controller",
        "7/",
        "99999999999",
    ] {
        let annotations = annotations(&[
            (&priority("bad.example.com"), value),
            (&priority("good.example.com"), "1"),
        ]);
        check(
            &Declarations::of_annotations(&annotations),
            &["bad.example.com", "good.example.com"],
            1,
        );
    }
    for name in ["nodots", "a_b.example.com", "made-up.k8s.io", ""] {
        check(
            &Declarations::of_annotations(&annotations(&[(&priority(name), "5")])),
            &[],
            1,
        );
    }
    let list = annotations(&[(LIST_ANNOTATION, "a.example.com,,B,")]);
    check(&Declarations::of_annotations(&list), &["a.example.com"], 1);
}

#[test]
fn controller_role_is_assigned_once() {
    let annotations = annotations(&[
        (&priority("a.example.com"), "10000/controller"),
        (&priority("b.example.com"), "10000/controller"),
    ]);
    let sources = Declarations {
        rules: vec![rule("c.example.com", CONTROLLER_PRIORITY)],
        ..Declarations::of_annotations(&annotations)
    };
    check(&sources, &["a.example.com", "b.example.com"], 2);
}

#[test]
fn allowed_reserved_names_are_accepted() {
    let annotations = annotations(&[(LIST_ANNOTATION, "mine.k8s.io")]);
    let mut allowed = AllowedNames::default();
    allowed.extend(["mine.k8s.io".to_owned()]);
    let order = resolve(&Declarations::of_annotations(&annotations), &[], &allowed);
    assert_eq!(names(&order), ["mine.k8s.io", IMPERATIVE_EVICTION]);
}

#[test]
fn imperative_eviction_is_always_last() {
    let list = format!("{IMPERATIVE_EVICTION},a.example.com");
    check(
        &Declarations::of_annotations(&annotations(&[(LIST_ANNOTATION, &list)])),
        &["a.example.com"],
        0,
    );
}

#[test]
fn daemon_set_interceptor_follows_declared_ones_of_its_priority() {
    let annotations = annotations(&[(LIST_ANNOTATION, "a.example.com")]);
    let sources = Declarations {
        rules: vec![rule("low.example.com", 1)],
        has_daemon_set: true,
        ..Declarations::of_annotations(&annotations)
    };
    check(
        &sources,
        &["a.example.com", DAEMON_SET_INTERCEPTOR, "low.example.com"],
        0,
    );
}

/// An annotation that lists so many interceptors.
fn listing(count: usize) -> BTreeMap<String, String> {
    let list: Vec<_> = (0..count)
        .map(|index| format!("i{index:02}.example.com"))
        .collect();
    annotations(&[(LIST_ANNOTATION, &list.join(","))])
}

#[test]
fn more_than_fifteen_interceptors_are_too_many() {
    let fitting = resolve(
        &Declarations::of_annotations(&listing(15)),
        &[],
        &AllowedNames::default(),
    );
    assert_eq!(
        (fitting.interceptors.len(), fitting.excess),
        (MAX_INTERCEPTORS, None)
    );
    let order = resolve(
        &Declarations::of_annotations(&listing(17)),
        &[],
        &AllowedNames::default(),
    );
    let excess = order.excess.as_ref().unwrap();
    assert_eq!(
        (excess.count, excess.beyond.as_str()),
        (17, "i15.example.com, i16.example.com")
    );
    assert_eq!(order.interceptors.len(), 17);
}

#[test]
fn daemon_set_interceptor_neither_counts_nor_acts_on_other_pods() {
    let fifteen = listing(15);
    let of_daemon_set = Declarations {
        has_daemon_set: true,
        ..Declarations::of_annotations(&fifteen)
    };
    let order = resolve(&of_daemon_set, &[], &AllowedNames::default());
    assert_eq!(
        (order.interceptors.len(), &order.excess),
        (MAX_INTERCEPTORS, &None)
    );
    assert_eq!(names(&order).last(), Some(&DAEMON_SET_INTERCEPTOR));
    check(
        &Declarations::of_annotations(&annotations(&[(LIST_ANNOTATION, DAEMON_SET_INTERCEPTOR)])),
        &[],
        1,
    );
}
