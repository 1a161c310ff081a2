//! The relative links of the manual, followed from the README.

use std::collections::BTreeSet;
use std::fs;

use crate::root;

fn has_anchor(page: &str, anchor: &str) -> bool {
    page.lines().filter(|line| line.starts_with('#')).any(|line| {
        let mut slug = line
            .trim_start_matches(['#', ' '])
            .to_lowercase()
            .replace(' ', "-");
        slug.retain(|letter| letter.is_alphanumeric() || "-_".contains(letter));
        slug == anchor
    })
}

#[test]
fn links_lead_to_files_and_headings() {
    let (mut pending, mut seen, mut broken) = (vec![root().join("README.md")], BTreeSet::new(), Vec::new());
    while let Some(page) = pending.pop() {
        let text = fs::read_to_string(&page).expect("a page can be read");
        let prose: String = text.split('`').step_by(2).collect();
        let links = prose
            .split("](")
            .skip(1)
            .filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains(':')) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let target = if file.is_empty() {
                page.clone()
            } else {
                page.with_file_name(file)
            };
            let is_found =
                anchor.is_empty() || fs::read_to_string(&target).is_ok_and(|text| has_anchor(&text, anchor));
            match target.canonicalize() {
                Ok(target) if is_found => {
                    if target.extension().is_some_and(|it| it == "md") && seen.insert(target.clone()) {
                        pending.push(target);
                    }
                }
                _ => broken.push(format!("{}: {link}", page.display())),
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
