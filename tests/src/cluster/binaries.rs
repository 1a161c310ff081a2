//! The binaries of a cluster.
//!
//! `tests/cluster/build.sh` builds those of the control plane once per machine; cargo builds the project's own for each
//! suite, so that no test runs against an old server.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::process::Command;
use tokio::sync::OnceCell;

/// The Kubernetes release that suites run against, unless `DRYDOCK_KUBERNETES_VERSION` names another.
pub const DEFAULT_KUBERNETES_VERSION: &str = "1.37.2";

/// The folder with the control plane of one release.
#[derive(Clone, Debug)]
pub struct Binaries {
    folder: PathBuf,
}

impl Binaries {
    /// The control plane of a Kubernetes release such as `1.37.2`, built if this machine has none.
    ///
    /// # Errors
    /// The build failed: Go is missing, a module cannot be fetched, or the release is not known. The script's message
    /// is on standard error.
    pub async fn build(kubernetes_version: &str) -> Result<Self> {
        let folder = built("tests/cluster/build.sh", &[kubernetes_version])
            .await
            .with_context(|| format!("build the control plane of Kubernetes {kubernetes_version}"))?;
        Ok(Self { folder })
    }

    /// The path of one command, such as `kubectl`.
    pub fn command(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// kwok's stage files, which define the life cycle of its nodes and pods.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn stages(&self) -> Result<Vec<PathBuf>> {
        let folder = self.folder.join("stages");
        let mut stages = std::fs::read_dir(&folder)
            .and_then(|entries| {
                entries
                    .map(|entry| Ok(entry?.path()))
                    .collect::<std::io::Result<Vec<_>>>()
            })
            .with_context(|| format!("list {}", folder.display()))?;
        stages.sort();
        Ok(stages)
    }
}

/// The folder of `etcd`, `etcdctl` and `etcdutl`, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub(super) async fn etcd_folder() -> Result<PathBuf> {
    built("tests/cluster/build.sh", &["etcd"])
        .await
        .context("build etcd")
}

/// The aggregated server in Go, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub(super) async fn sample_apiserver() -> Result<PathBuf> {
    let folder = built("tests/cluster/build.sh", &["sample-apiserver"])
        .await
        .context("build sample-apiserver")?;
    Ok(folder.join("sample-apiserver"))
}

/// `kubectl` of a Kubernetes release such as `1.34`, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn kubectl(kubernetes_version: &str) -> Result<PathBuf> {
    let folder = built("tests/cluster/build.sh", &["kubectl", kubernetes_version])
        .await
        .with_context(|| format!("build kubectl {kubernetes_version}"))?;
    Ok(folder.join("kubectl"))
}

/// Helm, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn helm() -> Result<PathBuf> {
    let folder = built("tests/cluster/build.sh", &["helm"])
        .await
        .context("build Helm")?;
    Ok(folder.join("helm"))
}

/// The descheduler, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn descheduler() -> Result<PathBuf> {
    let folder = built("tests/cluster/build.sh", &["descheduler"])
        .await
        .context("build the descheduler")?;
    Ok(folder.join("descheduler"))
}

/// The folder with Karpenter's kwok provider, `kwok`, and its `crds`, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn karpenter() -> Result<PathBuf> {
    built("tests/cluster/build.sh", &["karpenter"])
        .await
        .context("build Karpenter")
}

/// The folder with the `updater` of the Vertical Pod Autoscaler and its `crds`, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn vpa() -> Result<PathBuf> {
    built("tests/cluster/build.sh", &["vpa"])
        .await
        .context("build VPA")
}

/// The folder of `prometheus` and `promtool`, built if this machine has none.
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn prometheus() -> Result<PathBuf> {
    built("tests/cluster/build.sh", &["prometheus"])
        .await
        .context("build Prometheus")
}

/// A Prometheus server of any version: that of conda-forge, which need not be compiled, or else that of [`prometheus`].
///
/// # Errors
/// The build failed; the script's message is on standard error.
pub async fn any_prometheus() -> Result<PathBuf> {
    let folder = match built(".ci/prebuilt.sh", &["prometheus", "2.34.0"]).await {
        Ok(folder) => folder,
        Err(_) => prometheus().await?,
    };
    Ok(folder.join("prometheus"))
}

/// The folder with `rollouts-controller` of Argo Rollouts and its `crds`, built if this machine has none.
///
/// # Errors
/// The build fails.
pub async fn argo_rollouts() -> Result<PathBuf> {
    built("tests/cluster/build.sh", &["argo-rollouts"])
        .await
        .context("build Argo Rollouts")
}

/// The folder with `drydock-apiserver`, `drydock-controller` and `kubectl-drydock`: `DRYDOCK_BIN_DIR`, or a fresh build by cargo.
///
/// # Errors
/// The build failed (its output is on standard error), or the folder lacks one of them.
pub async fn own() -> Result<PathBuf> {
    static BUILT: OnceCell<PathBuf> = OnceCell::const_new();
    let folder = match std::env::var_os("DRYDOCK_BIN_DIR") {
        Some(folder) => PathBuf::from(folder),
        None => BUILT.get_or_try_init(build_own).await?.clone(),
    };
    for name in ["drydock-apiserver", "drydock-controller", "kubectl-drydock"] {
        if !folder.join(name).is_file() {
            bail!("{} has no {name}", folder.display());
        }
    }
    Ok(folder)
}

async fn build_own() -> Result<PathBuf> {
    let folder = profile_folder()?;
    let profile = match folder.file_name().and_then(|name| name.to_str()) {
        None | Some("debug") => "dev",
        Some(profile) => profile,
    };
    let status = Command::new(repository().join("storage/rocksdb/cargo.sh"))
        .args(["build", "--locked", "--quiet", "--workspace", "--bins"])
        // With any test, the dependencies have the features that `cargo test` has compiled them with.
        .args(["--test", "architecture"])
        .args(["--profile", profile, "--target-dir"])
        .arg(
            folder
                .parent()
                .context("a profile's folder is in a target folder")?,
        )
        .current_dir(repository())
        .stdin(Stdio::null())
        .status()
        .await
        .context("run cargo")?;
    ensure!(
        status.success(),
        "drydock-apiserver, drydock-controller and kubectl-drydock do not build"
    );
    Ok(folder)
}

/// Runs a script of the repository that builds or installs something once per machine, and returns the path that it prints.
///
/// # Errors
/// The script fails; its message is on standard error.
pub async fn built(script: impl AsRef<Path>, arguments: &[impl AsRef<OsStr>]) -> Result<PathBuf> {
    let script = repository().join(script);
    let output = Command::new(&script)
        .args(arguments)
        .stdin(Stdio::null())
        .stderr(Stdio::inherit())
        .output()
        .await
        .with_context(|| format!("run {}", script.display()))?;
    ensure!(
        output.status.success(),
        "{} failed: its message is on standard error",
        script.display()
    );
    let folder = String::from_utf8(output.stdout).context("read the folder that the script prints")?;
    Ok(PathBuf::from(folder.trim_end()))
}

/// The folder of the profile that this program was built in, such as `target/debug`.
fn profile_folder() -> Result<PathBuf> {
    let own = std::env::current_exe().context("find the folder of this program")?;
    let folder = own.parent().context("a program is in a folder")?;
    // Cargo puts a test binary into `build/PACKAGE/HASH/out` of that folder.
    let depth = if folder.ends_with("out") { 4 } else { 0 };
    let profile = folder.ancestors().nth(depth);
    Ok(profile.context("a test is in a profile's folder")?.to_owned())
}

/// The root of the repository that this harness was compiled in.
pub(super) fn repository() -> &'static Path {
    let package = Path::new(env!("CARGO_MANIFEST_DIR"));
    package.parent().unwrap_or(package)
}
