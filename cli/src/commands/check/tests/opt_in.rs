//! Tests of the commands with which the summary of `check` ends.

use super::*;

/// The arguments with which a shell calls kubectl, for each command at the end of the summary.
fn pasted(forecast: &Forecast, detail: Detail) -> Vec<Vec<String>> {
    let text = forecast.summary(detail).render(80, Colour::Off);
    let (_, commands) = text.rsplit_once("\n\n").unwrap();
    let script = format!("kubectl() {{ printf '%s\\t' \"$@\"; echo; }}\n{commands}");
    let output = std::process::Command::new("sh").args(["-c", &script]).output();
    let printed = String::from_utf8(output.unwrap().stdout).unwrap();
    let words = |line: &str| line.split_terminator('\t').map(str::to_owned).collect();
    printed.lines().map(words).collect()
}

#[tokio::test]
async fn after_the_commands_check_predicts_what_it_has_promised() {
    let mut objects = ordinary();
    let before = objects.check(None, |_| false).await.unwrap();
    let commands = pasted(&before, Detail::Wide);
    assert_eq!(commands.len(), 26);
    for words in commands {
        let [_, name, _, namespace, annotation] = &words[..] else {
            panic!("{words:?}");
        };
        let (name, (key, value)) = (&name["deployment/".len()..], annotation.split_once('=').unwrap());
        let mut all = objects.0["deployments"].as_array_mut().unwrap().iter_mut();
        let found = all.find(|one| one["metadata"] == json!({"name": name, "namespace": namespace}));
        found.unwrap()["metadata"]["annotations"] = json!({key: value});
    }
    let after = objects.check(None, |_| false).await.unwrap();
    assert_eq!(before.upgrade.workloads.len(), after.upgrade.workloads.len());
    for (before, after) in before.upgrade.workloads.iter().zip(&after.upgrade.workloads) {
        assert_eq!(
            (after.drydock, &after.proposal),
            (before.after_opt_in, &None),
            "{}",
            after.name
        );
    }
}

#[tokio::test]
async fn no_name_from_a_dump_changes_the_words_of_a_command() {
    let mut objects = three_nodes();
    for name in ["-A/a'; echo RAN #", "shop/a\necho RAN"] {
        objects.workload("Deployment", name, "a", json!({}), &json!({}));
    }
    let forecast = check_file(&objects.dump().to_string(), "").await.unwrap();
    let annotation = "evictionrequest.coordination.k8s.io/surge=true";
    assert_eq!(
        pasted(&forecast, Detail::Brief),
        [["annotate", "deployment/a'; echo RAN #", "-n", "-A", annotation]]
    );
}

#[tokio::test]
async fn a_long_list_begins_with_what_blocks_and_is_whole_in_the_wide_output() {
    let mut objects = three_nodes();
    for number in 10..70 {
        objects.workload(
            "Deployment",
            &format!("shop/web-{number}"),
            "a",
            json!({}),
            &json!({}),
        );
    }
    objects.pdb("shop/web-69", 1, 1);
    let forecast = objects.check(None, |_| false).await.unwrap();
    let brief = pasted(&forecast, Detail::Brief);
    assert_eq!((brief.len(), brief[0][1].as_str()), (11, "deployment/web-69"));
    assert_eq!(brief[10], ["drydock", "check", "-o", "values"]);
    assert_eq!(pasted(&forecast, Detail::Wide).len(), 60);
}

#[tokio::test]
async fn a_managed_workload_gets_no_command_in_the_summary_but_keeps_it_in_the_json() {
    let mut objects = three_nodes();
    for name in ["shop/by-hand", "shop/by-helm"] {
        objects.workload("Deployment", name, "a", json!({}), &json!({}));
    }
    objects.0["deployments"][1]["metadata"]["annotations"] = json!({"meta.helm.sh/release-name": "shop"});
    let (session, flags) = (
        objects.session(|_| false).in_context("test"),
        flags("node-a --spare-nodes 1"),
    );
    let forecast = Box::pin(of_cluster(&session, Some("shop"), &flags, &SystemClock))
        .await
        .unwrap();
    for detail in [Detail::Brief, Detail::Wide] {
        let commands: Vec<_> = pasted(&forecast, detail)
            .iter()
            .map(|words| words.join(" "))
            .collect();
        assert!(
            commands.len() == 2 && commands[0].contains("deployment/by-hand"),
            "{commands:?}"
        );
        assert!(commands[1].starts_with("drydock check node-a -n shop --spare-nodes 1 -o values --context"));
    }
    let by_helm = &json!(forecast)["workloads"][1];
    assert_eq!(by_helm["optInEntry"], "shop/by-helm");
    assert!(by_helm["optInCommand"].is_string());
}
