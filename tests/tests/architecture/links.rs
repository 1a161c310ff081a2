//! The relative links of the manual, followed from the README, and the links to the manual that the product prints.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use crate::{ARROWS, root};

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

/// Each `docs/PAGE.md` in a text, with its `#anchor` if it has one.
fn links_to_the_manual(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices("docs/").filter_map(|(start, _)| {
        let is_end = |letter: char| !letter.is_ascii_alphanumeric() && !"/-_.#".contains(letter);
        let link = text[start..].split(is_end).next()?.trim_end_matches('.');
        link.contains(".md").then_some(link)
    })
}

/// Adds the links of all text files below a folder, each with its file.
fn collect_links(folder: &Path, found: &mut BTreeSet<(String, String)>) {
    for entry in fs::read_dir(folder).expect("the folder can be read") {
        let path = entry.expect("an entry can be read").path();
        if path.is_dir() {
            collect_links(&path, found);
        } else if let Ok(text) = fs::read_to_string(&path) {
            let file = path.display().to_string();
            found.extend(links_to_the_manual(&text).map(|link| (file.clone(), link.to_owned())));
        }
    }
}

/// A link whose anchor is computed ends in `#`, and fails: write each link out in full.
#[test]
fn links_in_messages_alerts_and_the_chart_lead_to_pages_and_headings() {
    let mut links = BTreeSet::new();
    collect_links(&root().join("deploy"), &mut links);
    for (name, _) in ARROWS {
        collect_links(&root().join(name).join("src"), &mut links);
    }
    for source in ["cli/src/", "chart/files/alerts.yaml", "chart/templates/"] {
        let has_links = links.iter().any(|(file, _)| file.contains(source));
        assert!(has_links, "no link was found in {source}");
    }
    links.retain(|(_, link)| {
        let (page, anchor) = link
            .split_once('#')
            .map_or((&**link, None), |(page, anchor)| (page, Some(anchor)));
        let text = fs::read_to_string(root().join(page));
        !text.is_ok_and(|text| anchor.is_none_or(|anchor| has_anchor(&text, anchor)))
    });
    assert!(links.is_empty(), "{links:#?}");
}
