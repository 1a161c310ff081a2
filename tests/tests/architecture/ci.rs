//! What CI runs, and what it says and keeps when a test fails.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use drydock_tests::cluster::Folder;
use serde_json::{Value, json};

const ENDING: &str = "DRYDOCK_TEST_ENDING";

fn end_with(ending: &str) -> Result<()> {
    let other = std::thread::Builder::new().name("another_test".to_owned());
    let other = other.spawn(|| Folder::temporary()?.write("other.log", "of another test"))?;
    other.join().expect("no panic")?;
    let folder = Folder::temporary()?;
    folder.write("server.log", format!("last words before the {ending}"))?;
    folder.write("server.key", "private")?;
    match ending {
        "error" => bail!("on purpose"),
        "panic" => panic!("on purpose"),
        "exit" => std::process::exit(1),
        _ => Ok(()),
    }
}

/// Runs a phase for each ending, and returns what was printed. Its only test is the calling one again, which is told how to end.
fn run_ci(directory: &Path, endings: &[&str]) -> Result<String> {
    let built = json!({
        "reason": "compiler-artifact", "profile": {"test": true}, "target": {"name": "suite", "kind": ["test"]},
        "manifest_path": directory.join("Cargo.toml"), "executable": std::env::current_exe()?,
    });
    let finished = json!({"reason": "build-finished", "success": true});
    fs::write(directory.join("built"), format!("{built}\n{finished}\n"))?;
    let rule = format!(".DEFAULT:\n\t@{ENDING}=$@ \"$$RUNNER\" $$TEST <built\n");
    fs::write(directory.join("Makefile"), rule)?;
    let output = Command::new(crate::root().join(".ci/phases.sh"))
        .args(endings)
        .current_dir(directory)
        .env("RUNNER", crate::root().join("tests/run.py"))
        .env("TEST", std::thread::current().name().context("the test's name")?)
        .envs([("TMPDIR", directory), ("DRYDOCK_CACHE", directory)])
        .env_remove("MAKEFLAGS")
        .output()?;
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

#[test]
fn a_failure_shows_its_logs_the_phases_and_the_totals() -> Result<()> {
    if let Ok(ending) = std::env::var(ENDING) {
        return end_with(&ending);
    }
    // Nothing names the test in which an executable exits, so then all logs are kept.
    for (ending, failed, expected) in [
        ("error", 1, "output.txt server.log"),
        ("panic", 1, "output.txt server.log"),
        ("exit", 0, "other.log output.txt server.log"),
    ] {
        let directory = tempfile::tempdir()?;
        let printed = run_ci(directory.path(), &["success", ending, "unreached"])?;
        assert_eq!(printed.matches("last words").count(), 1, "{printed:?}");
        let end = format!(" s  make {ending}: FAILED\n1 passed, {failed} failed, 0 skipped\n");
        assert!(printed.ends_with(&end), "{printed:?}");
        let found = Command::new("find")
            .arg(directory.path().join("test-logs"))
            .args(["-type", "f", "-printf", "%f\n"])
            .output()?;
        let mut kept: Vec<_> = str::from_utf8(&found.stdout)?.lines().collect();
        kept.sort_unstable();
        assert_eq!(kept.join(" "), expected);
    }
    Ok(())
}

#[test]
fn each_nightly_phase_is_in_one_job() -> Result<()> {
    let output = Command::new("make")
        .args(["--dry-run", "--no-print-directory", "nightly", "PHASES="])
        .current_dir(crate::root())
        .env_remove("MAKEFLAGS")
        .output()?;
    let (_, phases) = str::from_utf8(&output.stdout)?
        .split_once("--keep-going")
        .with_context(|| format!("{output:?}"))?;
    let mut phases: Vec<_> = phases.split_whitespace().collect();
    let text = fs::read_to_string(crate::root().join(".github/workflows/nightly.yml"))?;
    let workflow: Value = serde_saphyr::from_str(&text)?;
    let jobs = workflow["jobs"]["nightly"]["strategy"]["matrix"]["include"].as_array();
    let lists = jobs
        .into_iter()
        .flatten()
        .filter_map(|job| job["phases"].as_str());
    let mut in_jobs: Vec<_> = lists.flat_map(str::split_whitespace).collect();
    phases.sort_unstable();
    in_jobs.sort_unstable();
    assert_eq!(in_jobs, phases);
    Ok(())
}
