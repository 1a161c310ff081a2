//! Metrics, from the lists that the cluster suite compares with the running programs. Help texts come from the sources,
//! since no single scrape has every metric.

use std::collections::BTreeMap;
use std::fs;

use super::{check, header, row};
use crate::imports::rust_files;
use crate::{read, root};

/// Whether Kubernetes' components or Prometheus' client libraries have this metric too, and document it.
fn is_standard(name: &str) -> bool {
    let prefixes = [
        "apiserver_",
        "authenticat",
        "authorization_",
        "etcd_",
        "kubernetes_",
        "leader_election_",
        "process_",
        "workqueue_",
    ];
    prefixes.iter().any(|prefix| name.starts_with(prefix)) && !name.starts_with("apiserver_serving_")
}

/// The help text that follows the name, or the name and one label, where `source` registers the metric.
fn help<'a>(source: &'a str, name: &str) -> Option<&'a str> {
    let prefixes = source.split("with_prefix(\"").skip(1);
    let mut names = prefixes
        .filter_map(|rest| name.strip_prefix(rest.split('"').next()?)?.strip_prefix('_'))
        .chain([name])
        .flat_map(|name| ["", "_total", "_seconds"].map(|suffix| name.strip_suffix(suffix)));
    names.find_map(|name| {
        let (_, rest) = source.split_once(&format!("\"{}\", \"", name?))?;
        rest.split('"').step_by(2).take(2).find(|text| text.contains(' '))
    })
}

#[test]
fn the_page_lists_every_metric() {
    let mut files = Vec::new();
    for directory in ["apiserver/src", "controller/src", "storage/src"] {
        rust_files(&root().join(directory), &mut files);
    }
    files.sort();
    let sources: Vec<String> = files
        .iter()
        .map(|file| fs::read_to_string(file).expect("a source can be read"))
        .filter(|source| {
            ["prometheus_client", "Counts::new", "LabeledCounter::new"]
                .iter()
                .any(|sign| source.contains(sign))
        })
        .map(|source| {
            source
                .replace("\\\n", "")
                .split_whitespace()
                .collect::<Vec<_>>()
                .join(" ")
        })
        .collect();
    let mut page = String::new();
    for (list, title) in [
        ("controller", "drydock-controller"),
        ("apiserver", "drydock-apiserver"),
        (
            "apiserver-etcd-encryption",
            "drydock-apiserver with etcd or encryption",
        ),
    ] {
        page.extend([
            "\n## ",
            title,
            "\n\n",
            &header(&["metric", "type", "labels", "meaning"]),
        ]);
        let list = read(&format!("tests/conformance/metrics/drydock-{list}.txt"));
        let mut standard = BTreeMap::<&str, Vec<String>>::new();
        for line in list.lines().filter(|line| !line.starts_with('#')) {
            if let [name, kind, labels, ..] = line.split(' ').collect::<Vec<_>>()[..] {
                let text = sources.iter().find_map(|source| help(source, name));
                let text = text.unwrap_or_else(|| panic!("no source has {name}, followed by a help text"));
                if is_standard(name) {
                    let series = format!("`{name}{{{labels}}}`").replace("{-}", "");
                    standard.entry(kind).or_default().push(series);
                } else {
                    page += &row(&[&format!("`{name}`"), kind, &labels.replace(',', ", "), text]);
                }
            }
        }
        for (kind, series) in standard {
            page.extend(["\nStandard ", kind, "s:\n\n", &series.join(",\n"), "\n"]);
        }
    }
    check("metrics", &page);
}
