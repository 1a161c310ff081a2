//! Every shipped alert links to its own entry of the runbook.

use std::collections::BTreeSet;
use std::fs;

use serde_json::Value;

use crate::{read, root};

const RUNBOOK: &str = "docs/operations/alerts.md";

#[test]
fn alerts_and_runbook_entries_match() {
    let mut alerts = BTreeSet::new();
    for file in fs::read_dir(root().join("deploy/monitoring")).expect("a directory") {
        let file = file.expect("an entry").file_name();
        let file = file.to_string_lossy();
        if !file.starts_with("alerts") {
            continue;
        }
        let rules: Value = serde_saphyr::from_str(&read(&format!("deploy/monitoring/{file}"))).expect("YAML");
        for group in rules["groups"].as_array().expect("groups") {
            for rule in group["rules"].as_array().expect("rules") {
                let name = rule["alert"].as_str().expect("an alert");
                let link = format!("{RUNBOOK}#{}", name.to_lowercase());
                assert_eq!(rule["annotations"]["runbook_url"], link, "{name}");
                alerts.insert(name.to_owned());
            }
        }
    }
    let runbook = read(RUNBOOK);
    let entries = runbook.lines().filter_map(|line| line.strip_prefix("### "));
    assert_eq!(entries.map(str::to_owned).collect::<BTreeSet<_>>(), alerts);
}
