//! What `drydock-client` promises to other programs.

use super::{IMPURE, read, root};

#[test]
fn the_client_has_no_build_script_no_kubernetes_version_and_optional_io() {
    assert!(!root().join("client/build.rs").exists());
    let manifest = read("client/Cargo.toml");
    let (_, rest) = manifest.split_once("[dependencies]\n").expect("dependencies");
    for line in rest.lines().take_while(|line| !line.starts_with('[')) {
        if line.starts_with("k8s-openapi") {
            assert!(
                !line.contains("workspace") && !line.contains("features"),
                "{line}"
            );
        }
        if IMPURE.iter().any(|name| line.starts_with(name)) {
            assert!(line.contains("optional = true"), "{line}");
        }
    }
}
