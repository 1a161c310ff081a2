//! The code blocks of the manual that tests use. Each has a label behind its language, such as `sh test=install`, so a page
//! can gain, lose or reorder other blocks without breaking a test.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};

/// The blocks with this label, in the order of the page. The path is relative to the repository.
///
/// # Errors
/// The page cannot be read, or has no such block.
pub fn blocks(page: &str, label: &str) -> Result<Vec<String>> {
    let blocks = fenced(page, label)?.into_iter();
    Ok(blocks.map(|(_, body)| body).collect())
}

/// The lines of the blocks with the label `commands`, each with its exit code: 0, or as in `sh exit=8 test=commands`.
///
/// # Errors
/// The page cannot be read, has no such block, or an exit code is no number.
pub fn commands(page: &str) -> Result<Vec<(String, i32)>> {
    let mut commands = Vec::new();
    for (info, body) in fenced(page, "commands")? {
        let stated = info.split(' ').find_map(|word| word.strip_prefix("exit="));
        let code = stated
            .map_or(Ok(0), str::parse)
            .with_context(|| format!("{page}: {info}"))?;
        commands.extend(body.lines().map(|line| (line.to_owned(), code)));
    }
    Ok(commands)
}

/// The text behind the opening fence, and the body, of each block with this label.
fn fenced(page: &str, label: &str) -> Result<Vec<(String, String)>> {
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

fn labeled(text: &str, label: &str) -> Vec<(String, String)> {
    let suffix = format!(" test={label}");
    let (mut lines, mut blocks) = (text.lines(), Vec::new());
    while let Some(line) = lines.next() {
        let Some((indent, info)) = line.split_once("```") else {
            continue;
        };
        if info.ends_with(&suffix) {
            let body = lines.by_ref().take_while(|line| line.trim() != "```");
            let body = body.flat_map(|line| [line.strip_prefix(indent).unwrap_or(line), "\n"]);
            blocks.push((info.to_owned(), body.collect()));
        }
    }
    blocks
}
