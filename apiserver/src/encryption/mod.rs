//! Encryption at rest: loads and reloads the file `--encryption-provider-config`, and provides the health check and metrics.
//!
//! [`drydock_storage::seal`] does the encrypting and decrypting.

mod file;
mod fuzz;
mod reload;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use arc_swap::ArcSwap;
use aws_lc_rs::digest::{SHA256, digest};
use drydock_storage::clock::{Clock, SystemClock};
use drydock_storage::seal::kms::{Kms, KmsOptions};
use drydock_storage::seal::{Provider, Rule, Seal, SealMetrics, Sealer, Unsealed};
use prometheus_client::registry::Registry;
use uuid::Uuid;
use zeroize::Zeroizing;

pub use self::file::{ConfigurationError, check};
use self::file::{ParsedProvider, ParsedRule};
pub use self::fuzz::{fuzz_configuration, fuzz_sealed_value};

/// The name of the health check of the KMS plugins.
const KMS_HEALTH_CHECK: &str = "kms-providers";
/// The size limit of the configuration file, in bytes.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Why encryption cannot be configured.
#[derive(Debug, thiserror::Error)]
pub enum EncryptionError {
    /// The file cannot be read.
    #[error("error opening encryption provider configuration file {path:?}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// The file is world-writable, so anyone could change the keys.
    #[error("encryption provider configuration file {path:?} may be written by everybody (mode {mode:o})")]
    WorldWritable {
        /// The file.
        path: PathBuf,
        mode: u32,
    },
    /// The file exceeds `MAX_FILE_BYTES`.
    #[error("encryption provider configuration file {path:?} has more than {MAX_FILE_BYTES} bytes")]
    TooLarge {
        /// The file.
        path: PathBuf,
    },
    /// The file is not a valid `EncryptionConfiguration`.
    #[error("error while parsing file {path:?}: {source}")]
    Configuration {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        source: ConfigurationError,
    },
    /// The client for a KMS plugin cannot be started, for example because no thread could be spawned.
    #[error("the KMS plugin {name} cannot be called")]
    Service {
        /// The plugin's name.
        name: String,
        /// The underlying error.
        #[source]
        source: std::io::Error,
    },
    /// A KMS plugin of the reloaded configuration is unhealthy, so that configuration is not applied.
    #[error("{0}")]
    KmsUnhealthy(String),
    /// The task that loads the configuration panicked.
    #[error("reading the encryption provider configuration panicked")]
    Panicked,
}

/// A file that was read, and its digest.
struct ConfigFileContent {
    bytes: Zeroizing<Vec<u8>>,
    digest: Vec<u8>,
}

/// The active configuration of encryption at rest, if there is one.
pub struct Encryption {
    configured: Option<ActiveEncryption>,
}

struct ActiveEncryption {
    path: PathBuf,
    /// The SHA-256 digest of the file as read at startup.
    digest: Vec<u8>,
    /// The entries of all `resources` lists of the active configuration, such as `*.coordination.k8s.io`.
    patterns: ArcSwap<Vec<String>>,
    transformer: Arc<Sealer>,
    kms_context: KmsClientContext,
}

/// The shared state that every KMS client is started with.
#[derive(Clone)]
struct KmsClientContext {
    generation: Arc<AtomicU64>,
    clock: Arc<dyn Clock>,
    metrics: SealMetrics,
}

impl Encryption {
    /// Reads the configuration, if there is one, and asks each KMS plugin for its status once. A plugin that does not respond
    /// does not prevent startup, but the values that it encrypted cannot be decrypted until it responds.
    pub async fn load(path: Option<PathBuf>) -> Result<Self, EncryptionError> {
        let Some(path) = path else {
            return Ok(Self { configured: None });
        };
        let load = move || {
            let kms_context = KmsClientContext {
                generation: Arc::default(),
                clock: Arc::new(SystemClock),
                metrics: SealMetrics::new(&Uuid::new_v4().to_string()),
            };
            let content = read(&path)?;
            let rules = rules(&path, &content, &kms_context)?;
            let (generation, metrics) = (Arc::clone(&kms_context.generation), kms_context.metrics.clone());
            Ok(Self {
                configured: Some(ActiveEncryption {
                    path,
                    digest: content.digest,
                    patterns: ArcSwap::new(patterns(&rules)),
                    transformer: Arc::new(Sealer::new(rules, generation, metrics)),
                    kms_context,
                }),
            })
        };
        let loaded = tokio::task::spawn_blocking(load).await;
        loaded.unwrap_or(Err(EncryptionError::Panicked))
    }

    /// The transformer that encrypts and decrypts stored values. Without a configuration, it encrypts nothing.
    pub fn transformer(&self) -> Arc<dyn Seal> {
        match &self.configured {
            Some(configured) => Arc::<Sealer>::clone(&configured.transformer),
            None => Arc::new(Unsealed),
        }
    }

    /// A warning for each resource pattern of the active configuration that matches nothing in `stored`, the pairs of API group
    /// and resource that this server stores.
    pub(crate) fn warnings(&self, stored: &[(&str, &str)]) -> Vec<String> {
        let files = self.configured.iter();
        files
            .flat_map(|one| file::unmatched(&one.patterns.load(), stored))
            .collect()
    }

    /// Adds the encryption metrics to the server's registry.
    pub(crate) fn register_metrics(&self, registry: &mut Registry) {
        if let Some(configured) = &self.configured {
            configured.kms_context.metrics.register(registry);
        }
    }

    /// The name and the probe of the KMS plugins' health check; `None` if there is no plugin and no reload can add one.
    /// `is_reloaded` says whether automatic reload is enabled.
    pub(crate) fn check(&self, is_reloaded: bool) -> Option<(&'static str, Probe)> {
        let transformer = &self.configured.as_ref()?.transformer;
        if !is_reloaded && transformer.key_services().is_empty() {
            return None;
        }
        let transformer = Arc::clone(transformer);
        let probe: Probe = Box::new(move || {
            let services = transformer.key_services();
            let services = services.iter().enumerate();
            let troubles =
                services.filter_map(|(index, kms)| Some(format!("kms-provider-{index}: {}", kms.trouble()?)));
            match troubles.collect::<Vec<_>>().as_slice() {
                [] => Ok(()),
                [one] => Err(one.clone()),
                several => Err(format!("[{}]", several.join(", "))),
            }
        });
        Some((KMS_HEALTH_CHECK, probe))
    }
}

/// The function that runs a health check. Its error says what is unhealthy.
pub(crate) type Probe = Box<dyn Fn() -> Result<(), String> + Send + Sync>;

fn patterns(rules: &[Rule]) -> Arc<Vec<String>> {
    Arc::new(rules.iter().flat_map(|rule| rule.resources.clone()).collect())
}

/// Reads the configuration file into memory that is zeroized on drop, because the file holds keys. Rejects a world-writable file.
fn read(path: &Path) -> Result<ConfigFileContent, EncryptionError> {
    use std::io::Read as _;
    let failed = |source| EncryptionError::Read {
        path: path.to_owned(),
        source,
    };
    let file = std::fs::File::open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    let mode = metadata.mode() & 0o777;
    if mode & 0o002 != 0 {
        return Err(EncryptionError::WorldWritable {
            path: path.to_owned(),
            mode,
        });
    }
    if mode & 0o004 != 0 {
        tracing::warn!(
            path = %path.display(),
            mode = format!("{mode:o}"),
            "everybody on this machine may read the file with the encryption keys"
        );
    }
    // Allocate the whole buffer at once: a reallocation would leave a copy of the keys in memory that is not zeroized.
    let mut bytes = Zeroizing::new(Vec::with_capacity(
        usize::try_from(metadata.len().min(MAX_FILE_BYTES)).unwrap_or_default() + 1,
    ));
    let limit = MAX_FILE_BYTES + 1;
    file.take(limit).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 == limit {
        return Err(EncryptionError::TooLarge {
            path: path.to_owned(),
        });
    }
    let digest = digest(&SHA256, &bytes).as_ref().to_vec();
    Ok(ConfigFileContent { bytes, digest })
}

/// Parses the file into rules, and starts their KMS clients. Blocks until each plugin has been asked for its status once.
fn rules(
    path: &Path,
    content: &ConfigFileContent,
    kms_context: &KmsClientContext,
) -> Result<Vec<Rule>, EncryptionError> {
    let plans = file::parse(&content.bytes).map_err(|source| EncryptionError::Configuration {
        path: path.to_owned(),
        source,
    })?;
    let started = start(&plans, kms_context)?;
    let provider = |plan: ParsedProvider| {
        Ok(match plan {
            ParsedProvider::Identity => Provider::Identity,
            ParsedProvider::Static(keys) => Provider::Static(keys),
            ParsedProvider::Kms(options) => Provider::Kms(match started.get(&options.name) {
                Some(kms) => Arc::clone(kms),
                None => start_one(options, kms_context)?,
            }),
        })
    };
    let rule = |plan: ParsedRule| {
        Ok(Rule {
            resources: plan.resources,
            providers: plan
                .providers
                .into_iter()
                .map(provider)
                .collect::<Result<_, EncryptionError>>()?,
        })
    };
    plans.into_iter().map(rule).collect()
}

/// Starts one client for each KMS plugin. The plugins are asked for their status concurrently, so that the timeouts of
/// unresponsive plugins do not add up.
fn start(
    plans: &[ParsedRule],
    kms_context: &KmsClientContext,
) -> Result<BTreeMap<String, Arc<Kms>>, EncryptionError> {
    let providers = plans.iter().flat_map(|plan| &plan.providers);
    let options = providers.filter_map(|provider| match provider {
        ParsedProvider::Kms(options) => Some((options.name.as_str(), options)),
        ParsedProvider::Identity | ParsedProvider::Static(_) => None,
    });
    let options: BTreeMap<_, _> = options.collect();
    std::thread::scope(|scope| {
        let threads = options.into_iter().map(|(name, options)| {
            let ask = move || start_one(options.clone(), kms_context);
            let name = name.to_owned();
            match std::thread::Builder::new().spawn_scoped(scope, ask) {
                Ok(thread) => Ok((name, thread)),
                Err(source) => Err(EncryptionError::Service { name, source }),
            }
        });
        let threads: Vec<_> = threads.collect::<Result<_, _>>()?;
        let started = threads.into_iter().map(|(name, thread)| {
            let started = thread.join().unwrap_or(Err(EncryptionError::Panicked))?;
            Ok((name, started))
        });
        started.collect()
    })
}

fn start_one(options: KmsOptions, kms_context: &KmsClientContext) -> Result<Arc<Kms>, EncryptionError> {
    let name = options.name.clone();
    let started = Kms::start(
        options,
        Arc::clone(&kms_context.generation),
        Arc::clone(&kms_context.clock),
        kms_context.metrics.clone(),
    );
    started.map_err(|source| EncryptionError::Service { name, source })
}

#[cfg(test)]
mod tests;
