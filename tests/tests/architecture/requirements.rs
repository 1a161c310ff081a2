//! What the README's commands say on a machine where they cannot work.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

use anyhow::Result;

#[test]
fn what_cannot_work_is_named_before_the_build() -> Result<()> {
    for (target, program, script, expected) in [
        ("run", "uname", "echo Darwin", "need Linux"),
        ("demo", "cargo", "echo cargo 1.85.0", "this is 1.85"),
        ("test", "go", "exit 127", "Go 1.27 is missing"),
        ("test", "go", "echo go version go1.9.8", "this is 1.9"),
    ] {
        let directory = tempfile::tempdir()?;
        let file = directory.path().join(program);
        fs::write(&file, format!("#!/bin/sh\n{script}\n"))?;
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755))?;
        let path = format!("{}:{}", directory.path().display(), std::env::var("PATH")?);
        // If the check is missing, the build fails at once, with another message.
        let output = Command::new("make")
            .args([target, "CARGO=false"])
            .current_dir(crate::root())
            .env("PATH", path)
            .env_remove("MAKEFLAGS")
            .output()?;
        let error = String::from_utf8(output.stderr)?;
        assert!(!output.status.success() && error.contains(expected), "{error}");
    }
    Ok(())
}
