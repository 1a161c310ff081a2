//! Drains by Ansible: with the module `kubernetes.core.k8s_drain`, which never repeats a rejected eviction, and with the task
//! that the manual recommends instead.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ChartDefaults, Part};
use drydock_tests::manual;
use serde_json::{Value, json};
use tokio::process::Command;
use tokio::time::timeout;

use crate::fixture::{Cluster, Cost, History, TIMEOUT, deployment, node, python};

const APPS: [&str; 5] = ["web-0", "web-1", "web-2", "web-3", "web-4"];
const NODES: [&str; 2] = ["ansible-a", "ansible-b"];

struct Ansible<'a> {
    cluster: &'a Cluster,
    python: PathBuf,
}

impl Ansible<'_> {
    /// Runs tasks on this machine, with the node as the only host of the inventory.
    async fn run(&self, node: &str, tasks: Value) -> Result<()> {
        let (plane, kubectl) = (self.cluster.control_plane(), self.cluster.kubectl().binary);
        let play = json!([{"hosts": "all", "connection": "local", "gather_facts": false, "tasks": tasks}]);
        let programs = kubectl.parent().context("kubectl's directory")?;
        let mut command = Command::new(self.python.with_file_name("ansible-playbook"));
        command
            .arg(plane.folder().write("playbook.json", play.to_string())?)
            .arg(format!("--inventory={node},"))
            .arg(format!(
                "--extra-vars={}",
                json!({"ansible_python_interpreter": self.python})
            ))
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", programs.display()))
            .env("LC_ALL", "C.UTF-8")
            .env("HOME", plane.folder().path())
            .env("ANSIBLE_REMOTE_TMP", plane.folder().path().join("ansible"))
            .envs(["KUBECONFIG", "K8S_AUTH_KUBECONFIG"].map(|name| (name, plane.admin_kubeconfig())))
            .stdin(Stdio::null())
            .kill_on_drop(true);
        let output = timeout(TIMEOUT * 3, command.output())
            .await
            .context("Ansible did not end")??;
        let [printed, errors] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        ensure!(output.status.success(), "{printed}{errors}");
        Ok(())
    }

    async fn drain_both_ways(&self) -> Result<()> {
        let (scope, [a, b]) = (self.cluster.scope("ansible").await?, NODES);
        let history = History::of_pods(self.cluster.control_plane().client().await?, &scope.name);
        let cost = async || eventually("all replicas", TIMEOUT, async || history.take().map(Some)).await;
        scope.add_node(node(a)).await?;
        for app in APPS {
            scope.create(deployment(app, 1)).await?;
            history.wants(app, 1);
        }
        cost().await?;
        scope.add_node(node(b)).await?;

        let options = json!({"name": a, "delete_options": {"wait_timeout": 60, "wait_sleep": 1}});
        self.run(a, json!([{"kubernetes.core.k8s_drain": options}]))
            .await?;
        assert_eq!(cost().await?.created_pods, APPS.len());
        let warnings = format!("/api/v1/events?fieldSelector=involvedObject.name%3D{a},type%3DWarning");
        scope.shows(&warnings, "OpenAPI-Generator").await?;

        scope.set_unschedulable(a, false).await?;
        let protected = manual::block("docs/integrations/drainers.md", "ansible")?;
        self.run(b, serde_saphyr::from_str(&protected)?).await?;
        assert_eq!(cost().await?, Cost::harmless(0, APPS.len()));
        scope.remove().await
    }
}

#[tokio::test]
#[ignore = "needs Ansible: make test-all"]
async fn the_module_of_ansible_succeeds_with_a_warning_and_the_task_of_the_manual_surges() -> Result<()> {
    let python = python(&Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/ansible")).await?;
    let cluster = &Cluster::exclusive().await?;
    let values = ["surge.mode=all", "drainers/ansible.yaml"];
    let installed = ChartDefaults::install(&cluster.drydock, &values, |_| ()).await?;
    cluster.restart_controller(&installed.flags()).await?;
    installed.await_bridge().await?;
    let drained = Box::pin(Ansible { cluster, python }.drain_both_ways()).await;
    installed.remove().await?;
    // The next test starts the usual controller.
    cluster.drydock.stop_part(Part::Controller).await?;
    drained
}
