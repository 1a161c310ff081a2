//! What a controller in Go gets: the rows of `user` for single objects, sent by client-go, with the chart's `FlowSchema` and without.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{ControlPlane, built};
use drydock_tests::load::{Goal, Report, Unit};
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::sleep;

use super::rows::{Bench, CLIENTS};
use super::subject::Subject;
use super::user::{REVIEWS_EXPIRE, service_account};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Each verb with its goal, as a ratio to the CRD.
const VERBS: [(&str, f64); 3] = [("create", 2.0), ("patch", 2.5), ("get", 2.5)];

pub(crate) struct Program {
    path: PathBuf,
    kubeconfig: PathBuf,
}

impl Program {
    pub(crate) async fn build(plane: &ControlPlane, token: &str) -> Result<Self> {
        Ok(Self {
            path: built("tests/clients/go/build.sh", &["load"]).await?,
            kubeconfig: plane.kubeconfig_with_token("bench-go", token.trim())?,
        })
    }
}

impl Bench<'_> {
    pub(crate) async fn client_go(&self, report: &mut Report) -> Result<()> {
        let plane = self.drydock.control_plane();
        let program = Program::build(plane, &service_account(plane).await?).await?;
        self.verbs(&program, "bench-go", "", report).await?;
        let manifests = format!("{REPOSITORY}/deploy/flowcontrol");
        plane.admin().ok(&["delete", "-f", &manifests]).await?;
        self.verbs(&program, "bench-go-plain", ", no FlowSchema", report)
            .await?;
        plane.admin().ok(&["create", "-f", &manifests]).await.map(drop)
    }

    async fn verbs(
        &self,
        program: &Program,
        namespace: &str,
        setting: &str,
        report: &mut Report,
    ) -> Result<()> {
        let crd = Subject::custom_resource(self.drydock.control_plane())?;
        for (verb, goal) in VERBS {
            sleep(REVIEWS_EXPIRE).await;
            let (ours, our_cost) = self.run_go(program, &self.proxied, verb, namespace).await?;
            let (theirs, their_cost) = self.run_go(program, &crd, verb, namespace).await?;
            report.row(
                &format!("client-go{setting}: {verb}, times the CRD"),
                Goal::AtLeast(goal, Unit::Ratio),
                ours / theirs,
                &[
                    format!("ours {ours:.1}/s{our_cost}"),
                    format!("CRD {theirs:.1}/s{their_cost}"),
                ],
            );
        }
        Ok(())
    }

    /// The rate of one request for each object, and where the CPU time went.
    pub(crate) async fn run_go(
        &self,
        program: &Program,
        subject: &Subject,
        verb: &str,
        namespace: &str,
    ) -> Result<(f64, String)> {
        let objects = subject.objects_as_json(self.settings.user_objects);
        let meter = self.meter()?;
        let mut child = Command::new(&program.path)
            .args([verb, namespace, &CLIENTS.to_string()])
            .env("KUBECONFIG", &program.kubeconfig)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        child
            .stdin
            .take()
            .context("its input")?
            .write_all(&objects)
            .await?;
        let output = child.wait_with_output().await?;
        ensure!(
            output.status.success(),
            "{verb} failed for {}: {:?}",
            subject.name,
            String::from_utf8_lossy(&output.stderr).lines().last()
        );
        let printed = String::from_utf8(output.stdout)?;
        let (rate, cpu) = printed.trim_end().split_once(' ').context("two numbers")?;
        Ok((rate.parse()?, meter.per_request(Some(cpu.parse()?))?))
    }
}
