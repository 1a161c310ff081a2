//! The code blocks of the manual that tests use. Each has a label behind its language, such as `sh test=install`, so a page
//! can gain, lose or reorder other blocks without breaking a test.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

/// The blocks with this label, in the order of the page. The path is relative to the repository.
///
/// # Errors
/// The page cannot be read, or has no such block.
pub fn blocks(page: &str, label: &str) -> Result<Vec<String>> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(page);
    let text = std::fs::read_to_string(path).with_context(|| format!("read {page}"))?;
    let blocks = labeled(&text, label);
    ensure!(!blocks.is_empty(), "{page} has no code block with test={label}");
    Ok(blocks)
}

/// The only block with this label.
///
/// # Errors
/// The page cannot be read, or has no such block, or several.
pub fn block(page: &str, label: &str) -> Result<String> {
    let blocks = blocks(page, label)?;
    ensure!(
        blocks.len() == 1,
        "{page} has several code blocks with test={label}"
    );
    Ok(blocks.concat())
}

fn labeled(text: &str, label: &str) -> Vec<String> {
    let suffix = format!(" test={label}");
    let (mut lines, mut blocks) = (text.lines(), Vec::new());
    while let Some(line) = lines.next() {
        let Some((indent, info)) = line.split_once("```") else {
            continue;
        };
        if info.ends_with(&suffix) {
            let body = lines.by_ref().take_while(|line| line.trim() != "```");
            let body = body.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]);
            blocks.push(body.collect());
        }
    }
    blocks
}
