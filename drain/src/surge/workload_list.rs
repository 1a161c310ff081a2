//! The chart's `surge.workloads`, which opts Deployments and Argo Rollouts in to surges without a change of those objects.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;

use drydock_machinery::wildcard::{ANY, matches};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::text::names::truncated;

/// The size limit of a list, with its commas. Linux limits an argument to 128 KiB, and Kubernetes the Lease's annotations to 256.
const MAX_BYTES: usize = 100_000;

/// Why a list is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidWorkloadList {
    /// This entry is malformed.
    #[error("the entry {0:?} is not NAMESPACE/NAME in lower case, such as shop/search or team-*/podinfo")]
    Entry(String),
    /// The list exceeds its size limit.
    #[error("the list has more than {MAX_BYTES} characters: shorten it with *")]
    TooLong,
}

/// Entries of the form `NAMESPACE/NAME`, in which `*` matches any text. As text, they are separated by commas.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WorkloadList {
    entries: Vec<String>,
    /// The positions of the entries, by namespace and name. A part with a wildcard is filed under [`ANY`].
    index: HashMap<String, HashMap<String, Vec<usize>>>,
}

/// The namespace and the name of a valid entry. `values.schema.json` of the chart has the same rule.
fn parts(entry: &str) -> Option<(&str, &str)> {
    let is_made_of = |part: &str, others: &str| {
        let is_allowed = |one: char| one.is_ascii_lowercase() || one.is_ascii_digit() || others.contains(one);
        !part.is_empty() && part.chars().all(is_allowed)
    };
    entry
        .split_once('/')
        .filter(|(namespace, name)| is_made_of(namespace, "*-") && is_made_of(name, "*-."))
}

impl WorkloadList {
    /// A list of these entries.
    pub fn new(entries: Vec<String>) -> Result<Self, InvalidWorkloadList> {
        if entries.join(",").len() > MAX_BYTES {
            return Err(InvalidWorkloadList::TooLong);
        }
        let mut index: HashMap<_, HashMap<_, Vec<_>>> = HashMap::new();
        let key = |part: &str| if part.contains(ANY) { ANY } else { part }.to_owned();
        for (position, entry) in entries.iter().enumerate() {
            let invalid = || InvalidWorkloadList::Entry(truncated(entry).into_owned());
            let (namespace, name) = parts(entry).ok_or_else(invalid)?;
            let names = index.entry(key(namespace)).or_default();
            names.entry(key(name)).or_default().push(position);
        }
        Ok(Self { entries, index })
    }

    /// The entry for this workload alone. `None` for a name that Kubernetes does not allow, as a dump may have.
    pub fn entry_for(workload: &ObjectMeta) -> Option<String> {
        let entry = format!("{}/{}", workload.namespace.as_ref()?, workload.name.as_ref()?);
        (parts(&entry).is_some() && !entry.contains(ANY)).then_some(entry)
    }

    /// The entries, in their order.
    pub fn entries(&self) -> &[String] {
        &self.entries
    }

    /// The entries that match this Deployment or Argo Rollout.
    pub fn matching<'a>(&'a self, workload: &'a ObjectMeta) -> impl Iterator<Item = &'a str> {
        let identity = workload.namespace.as_deref().zip(workload.name.as_deref());
        identity.into_iter().flat_map(move |(namespace, name)| {
            let keys = [(namespace, name), (namespace, ANY), (ANY, name), (ANY, ANY)].into_iter();
            let positions = keys.filter_map(|(namespace, name)| self.index.get(namespace)?.get(name));
            let candidates = positions.flatten().filter_map(|at| self.entries.get(*at));
            candidates.map(String::as_str).filter(move |entry| {
                let patterns = entry.split_once('/');
                patterns.is_some_and(|patterns| matches(patterns.0, namespace) && matches(patterns.1, name))
            })
        })
    }
}

impl FromStr for WorkloadList {
    type Err = InvalidWorkloadList;

    fn from_str(text: &str) -> Result<Self, InvalidWorkloadList> {
        let entries = text.split(',').filter(|_| !text.is_empty());
        Self::new(entries.map(str::to_owned).collect())
    }
}

impl fmt::Display for WorkloadList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entries.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload(full_name: &str) -> ObjectMeta {
        let (namespace, name) = full_name.split_once('/').unwrap();
        ObjectMeta {
            namespace: Some(namespace.to_owned()),
            name: Some(name.to_owned()),
            ..ObjectMeta::default()
        }
    }

    #[test]
    fn an_entry_matches_whole_names_and_a_star_any_text() {
        for (entry, matched, others) in [
            ("shop/web", "shop/web", "shop/web-2 shop/a-web shops/web web/shop"),
            ("team-*/web", "team-a/web team-/web", "team/web team-a/webs"),
            ("shop/*", "shop/web shop/a.b", "shop-2/web"),
            ("*/*-api", "a/b-api", "a-api/b a/b-api-2"),
            ("a/ab*ba", "a/abba a/ab-ba", "a/aba"),
            ("a/*x**y*x", "a/xyx a/1x2y3x", "a/yxx a/xy"),
            ("a/w.b", "a/w.b", "a/web"),
        ] {
            let list: WorkloadList = format!("other/one,{entry}").parse().unwrap();
            for (names, expected) in [(matched, vec![entry]), (others, vec![])] {
                for name in names.split(' ') {
                    assert_eq!(Vec::from_iter(list.matching(&workload(name))), expected, "{name}");
                }
            }
        }
        let everything: WorkloadList = "*/*".parse().unwrap();
        assert_eq!(everything.matching(&ObjectMeta::default()).count(), 0);
    }

    #[test]
    fn a_malformed_entry_or_an_oversized_list_is_rejected() {
        for entry in [
            "web",
            "*",
            "",
            "/web",
            "shop/",
            "shop/deployment/web",
            "Shop/web",
            "a.b/c",
            "a/b ",
            "a/b?",
        ] {
            let parsed = format!("shop/web,{entry}").parse::<WorkloadList>();
            assert_eq!(parsed, Err(InvalidWorkloadList::Entry(entry.to_owned())));
        }
        assert!(WorkloadList::new(vec!["a/b,c/d".to_owned()]).is_err());
        assert_eq!("".parse(), Ok(WorkloadList::default()));
        let list = |count| WorkloadList::new(vec!["a/b".to_owned(); count]).map(drop);
        assert_eq!(
            [list(25_000), list(25_001)],
            [Ok(()), Err(InvalidWorkloadList::TooLong)]
        );
    }

    #[test]
    fn entries_with_a_plain_namespace_or_name_are_not_scanned() {
        let entries = (0..1000).flat_map(|at| [format!("a{at}/web"), format!("b{at}/*"), format!("*/c{at}")]);
        let list = WorkloadList::new(entries.collect()).unwrap();
        assert!(
            list.index
                .values()
                .flat_map(HashMap::values)
                .all(|all| all.len() == 1)
        );
        assert_eq!(
            Vec::from_iter(list.matching(&workload("b7/c9"))),
            ["b7/*", "*/c9"]
        );
    }
}
