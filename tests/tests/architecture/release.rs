//! Where the release workflow publishes, when, and with which notes. The scenario `registry` installs a release.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::root;

const URL: &str = "https://git.example.com/Team/Dry-Dock/releases/download/v1.2.0";
const CHANGELOG: &str = "# Changelog\n## 1.2.01\nlater\n## 1.2.0\n### Fixes\n\
    [a](docs/a.md#b), [c](#110), [d](https://example.com/d)\n## 1.1.0\nearlier\n";

/// Runs a script of `deploy/release` in a checkout of version 1.2.0, as for its tag.
fn run(script: &str, settings: &[(&str, &str)]) -> Result<String> {
    let checkout = tempfile::tempdir()?;
    let path = |file: &str| checkout.path().join(file);
    fs::create_dir_all(path("deploy/chart"))?;
    fs::create_dir_all(path("deploy/release"))?;
    fs::write(path("Cargo.toml"), "version = \"1.2.0\"\n")?;
    fs::write(
        path("deploy/chart/Chart.yaml"),
        "version: 1.2.0\nappVersion: 1.2.0\n",
    )?;
    fs::write(path("CHANGELOG.md"), CHANGELOG)?;
    let script = format!("deploy/release/{script}");
    for file in [&script, "deploy/release/common.sh"] {
        fs::copy(root().join(file), path(file))?;
    }
    let output = Command::new("bash")
        .arg(path(&script))
        .envs(["REGISTRY", "RELEASE_URL", "RELEASE_TAG"].map(|name| (name, "")))
        .env("GITHUB_SERVER_URL", "https://git.example.com")
        .env("GITHUB_REPOSITORY", "Team/Dry-Dock")
        .envs([("GITHUB_REF_TYPE", "tag"), ("GITHUB_REF_NAME", "v1.2.0")])
        .envs(settings.iter().copied())
        .output()?;
    ensure!(output.status.success(), "{}", String::from_utf8(output.stderr)?);
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn the_registry_is_the_repositorys_unless_one_is_set() -> Result<()> {
    let branch = [("GITHUB_REF_TYPE", "branch"), ("GITHUB_REF_NAME", "main")];
    for (settings, registry) in [
        (&[][..], "ghcr.io/team/dry-dock"),
        (&branch, "ghcr.io/team/dry-dock"),
        (&[("REGISTRY", "example.com:5000/a/")], "example.com:5000/a"),
    ] {
        assert_eq!(
            run("github.sh", settings)?,
            format!("registry={registry}\nurl={URL}\n")
        );
    }
    Ok(())
}

#[test]
fn bad_settings_are_rejected_before_the_build() {
    for (setting, named) in [
        (("GITHUB_REF_NAME", "v1.2.1"), "v1.2.1"),
        (("GITHUB_REPOSITORY", "team/.drydock"), "REGISTRY"),
        (("REGISTRY", "https://example.com/a"), "REGISTRY"),
        (("GITHUB_SERVER_URL", "https://example.com/a b"), "RELEASE_URL"),
    ] {
        let error = run("github.sh", &[setting]).expect_err(setting.1);
        assert!(error.to_string().contains(named), "{error}");
    }
}

#[test]
fn the_notes_have_two_commands_and_then_only_this_versions_changes() -> Result<()> {
    let notes = run("notes.sh", &[("REGISTRY", "example.com/a"), ("RELEASE_URL", URL)])?;
    let (install, changes) = notes.split_once("## Changes\n").expect("a heading");
    let blocks: Vec<_> = install.split("```").skip(1).step_by(2).collect();
    assert!(
        blocks.len() == 2 && blocks.iter().all(|one| one.contains(URL)),
        "{install}"
    );
    let pages = "https://git.example.com/Team/Dry-Dock/blob/v1.2.0";
    let links = format!("[a]({pages}/docs/a.md#b), [c]({pages}/CHANGELOG.md#110)");
    assert_eq!(
        changes,
        format!("### Fixes\n{links}, [d](https://example.com/d)\n")
    );
    // Without published images, the commands would install pods that cannot start.
    assert!(!run("notes.sh", &[("RELEASE_URL", URL)])?.contains("```"));
    Ok(())
}

#[test]
fn only_a_pushed_tag_that_passed_the_tests_may_write() -> Result<()> {
    let text = fs::read_to_string(root().join(".github/workflows/release.yml"))?;
    let workflow: Value = serde_saphyr::from_str(&text)?;
    assert_eq!(workflow["permissions"], json!({"contents": "read"}));
    let jobs = workflow["jobs"].as_object().expect("jobs").values();
    let writers: Vec<_> = jobs
        .filter(|job| job["permissions"].to_string().contains("write"))
        .collect();
    assert_eq!(writers.len(), 1);
    assert_eq!(writers[0]["if"], "github.event_name == 'push'");
    assert!(
        writers[0]["needs"]
            .as_array()
            .expect("a list")
            .contains(&json!("test"))
    );
    Ok(())
}

#[test]
fn the_job_that_signs_runs_only_pinned_actions_of_third_parties() -> Result<()> {
    let parse = |path: &str| -> Result<Value> {
        Ok(serde_saphyr::from_str(&fs::read_to_string(root().join(path))?)?)
    };
    let steps_of = |job: &Value| job["steps"].as_array().expect("steps").clone();
    let mut steps = steps_of(&parse(".github/workflows/release.yml")?["jobs"]["publish"]);
    while let Some(step) = steps.pop() {
        let Some(action) = step["uses"].as_str() else {
            continue;
        };
        if action.starts_with("./") {
            steps.extend(steps_of(&parse(&format!("{action}/action.yml"))?["runs"]));
        } else if !action.starts_with("actions/") {
            let (name, commit) = action.split_once('@').expect("a reference");
            let is_commit = commit.len() == 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
            assert!(is_commit, "{action}");
            if name.ends_with("/setup-micromamba") {
                let version = step["with"]["micromamba-version"].as_str();
                assert_ne!(version.unwrap_or("latest"), "latest");
            }
        }
    }
    Ok(())
}
