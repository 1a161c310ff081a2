//! Tests the commands that `doctor` suggests in a release build of the plugin, whose user may have no checkout of Drydock's
//! source.

use super::*;
use crate::commands::doctor::checks::versions::PLUGIN;

const URL: &str = "https://example.com/v1";

/// The facts that a release build of the plugin gathers on EKS, where the bridge (Drydock's eviction webhook) is off.
fn released() -> Facts {
    Facts {
        release_url: Some(URL),
        ..installed(issue(HOST, 2036))
    }
}

fn commands(facts: &Facts) -> Vec<String> {
    let findings = diagnose(facts).findings.into_iter();
    findings.filter_map(|one| one.fix?.command).collect()
}

#[test]
fn helm_gets_the_chart_and_the_platforms_file_from_the_release() {
    let chart = format!("{URL}/drydock-{PLUGIN}.tgz -n ops");
    let values = format!("--wait -f {URL}/platforms-eks.yaml");
    assert_eq!(
        chart::install(&released(), vec!["--set storage.className=fast".to_owned()])
            .command
            .unwrap(),
        format!("helm install drydock {chart} --create-namespace {values} --set storage.className=fast")
    );
    assert_eq!(
        commands(&released()),
        [format!(
            "helm upgrade dd {chart} --reset-then-reuse-values {values} --set bridge.mode=drains"
        )]
    );
}

#[test]
fn turning_the_bridge_on_never_changes_the_version() {
    let mut newer = pod(SERVER);
    newer["spec"]["containers"][0]["image"] = json!(format!("d:{PLUGIN}1"));
    for pods in [
        Ok(typed(json!([newer]))),
        Ok(typed(json!([newer, pod(CONTROLLER)]))),
        forbidden(),
    ] {
        let commands = commands(&Facts { pods, ..released() });
        assert!(!commands.concat().contains("helm upgrade"), "{commands:?}");
    }
}

#[test]
fn only_a_plugin_from_source_offers_the_script_for_certificates() {
    for release_url in [None, Some(URL)] {
        let mut facts = Facts {
            release_url,
            namespace: DEFAULT_NAMESPACE.to_owned(),
            ..released()
        };
        facts
            .workloads
            .as_mut()
            .unwrap()
            .retain(|one| one.metadata.name.as_deref() != Some(INSTALLER));
        facts.secrets.insert(SECRET.to_owned(), Ok(None));
        let has_script = commands(&facts).concat().contains("deploy/certificates");
        assert_eq!(has_script, release_url.is_none());
    }
}
