//! Flags, from the `--help` of every program and subcommand.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use drydock_tests::cluster::own_binaries;

use super::{check, header, row};

/// A flag or argument, and its description.
type Flag = (String, String);

/// clap indents a name by 2 or 6, and puts its description on the same line or below it, indented by 10.
fn flags(help: &str) -> Vec<Flag> {
    let mut found: Vec<Flag> = Vec::new();
    for line in help
        .lines()
        .filter(|line| line.starts_with("  ") && !line.trim().is_empty())
    {
        let text = line.trim();
        if line.starts_with("          ") {
            let (_, description) = found.last_mut().expect("a description follows its flag");
            description.extend([if description.is_empty() { "" } else { "<br>" }, text]);
        } else if text.starts_with(['-', '<', '[']) {
            let (name, description) = text.split_once("  ").unwrap_or((text, ""));
            found.push((name.to_owned(), description.trim().to_owned()));
        }
    }
    found.retain(|(name, _)| name != "-h, --help");
    found
}

/// The command that first described a flag, and the flag's position there.
type Origin = (String, usize);

/// Removes a flag's environment variable from its description. The page gives the rule for their names instead.
fn without_variable(long: &str, description: &str) -> Option<String> {
    let variable = long.trim_start_matches('-').replace('-', "_").to_uppercase();
    let (before, after) = description.split_once(&format!("<br>[env: DRYDOCK_{variable}]"))?;
    Some(format!("{before}{after}"))
}

/// The names of flags with their positions. Four or more that follow each other become a range.
fn ranges(names: &[(usize, String)]) -> String {
    let runs = names.chunk_by(|left, right| left.0 + 1 == right.0).map(|run| {
        if let [(_, first), _, _, .., (_, last)] = run {
            return format!("`{first}` to `{last}`");
        }
        let names: Vec<String> = run.iter().map(|(_, name)| format!("`{name}`")).collect();
        names.join(", ")
    });
    runs.collect::<Vec<_>>().join(", ")
}

/// The sections of a command and of its subcommands.
fn sections(directory: &Path, command: &str, seen: &mut BTreeMap<Flag, Origin>) -> String {
    let words: Vec<&str> = command.split(' ').collect();
    // Help shows the values of environment variables.
    let output = Command::new(directory.join(words[0]))
        .args(&words[1..])
        .arg("--help")
        .env_clear()
        .output()
        .expect("the program runs");
    assert!(output.status.success(), "{command}: {output:?}");
    let help = String::from_utf8_lossy(&output.stdout).replace("=]", "]");
    let help = help.replace("[possible values: true, false]", "");
    let mut rows = String::new();
    let has_variables = [
        "drydock-controller",
        "drydock-apiserver serve",
        "drydock-apiserver standalone",
    ]
    .contains(&command);
    let mut shared = BTreeMap::<String, Vec<(usize, String)>>::new();
    for flag in flags(&help) {
        let next = (command.to_owned(), rows.lines().count());
        let (first, position) = seen.entry(flag.clone()).or_insert(next);
        let (name, mut description) = flag;
        let long = name.split([' ', '[']).find(|word| word.starts_with("--"));
        let long = long.unwrap_or(&name);
        if first == command {
            if has_variables && long != "--version" {
                description = without_variable(long, &description)
                    .unwrap_or_else(|| panic!("{command} {long} has no variable of its name"));
            }
            rows += &row(&[
                &format!("`{name}`"),
                &description.replace("<br>Possible values:", ""),
            ]);
        } else if first != words[0] {
            let origin = first.split_once(' ').map_or("", |(_, subcommand)| subcommand);
            shared
                .entry(origin.to_owned())
                .or_default()
                .push((*position, long.to_owned()));
        }
    }
    let about = help.lines().next().unwrap_or_default().trim_end_matches('.');
    let mut page = format!("\n#{} {command}\n\n{about}.\n", "#".repeat(words.len()));
    if !rows.is_empty() {
        page.extend(["\n", &header(&["flag", "description"]), &rows]);
    }
    for (first, names) in shared {
        page.extend(["\nAs for `", &first, "`: ", &ranges(&names), ".\n"]);
    }
    let listed = help.lines().skip_while(|line| *line != "Commands:").skip(1);
    for name in listed
        .map_while(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
    {
        page += &sections(directory, &format!("{command} {name}"), seen);
    }
    page
}

#[tokio::test]
async fn the_page_lists_every_flag() {
    let directory = own_binaries().await.expect("the programs are built");
    let programs = [
        "kubectl-drydock",
        "drydock-controller",
        "drydock-apiserver",
        "drydock-installer",
        "drydock-node-agent",
    ];
    check(
        "flags",
        &programs
            .map(|program| sections(&directory, program, &mut BTreeMap::new()))
            .concat(),
    );
}
