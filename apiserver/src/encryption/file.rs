//! Parses an `EncryptionConfiguration` (`apiserver.config.k8s.io/v1`).
//!
//! The checks and error messages follow [kube-apiserver's][validation], with some additions such as a limit on the length of
//! lists.
//!
//! [validation]: https://github.com/kubernetes/apiserver/blob/v0.37.2/pkg/apis/apiserver/validation/validation_encryption.go

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, GeneralPurposeConfig};
use drydock_machinery::duration::parse_go_duration;
use drydock_storage::seal::kms::{BadEndpoint, Endpoint, KmsOptions};
use drydock_storage::seal::{CipherKind, StaticKey, StaticKeys};
use serde::{Deserialize, Deserializer};
use serde_json::json;
use zeroize::Zeroizing;

const API_VERSION: &str = "apiserver.config.k8s.io/v1";
const KIND: &str = "EncryptionConfiguration";
/// The default timeout for a call to a KMS plugin.
const DEFAULT_KMS_TIMEOUT: &str = "3s";
/// The pattern `*.*`, which matches every resource.
const ALL_RESOURCES: Pattern<'static> = Pattern {
    resource: "*",
    group: "*",
};
/// The maximum length of each list in the file: far more than any key rotation needs.
const MAX_LIST_LENGTH: usize = 256;

/// What is wrong with a configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ConfigurationError {
    /// The file is empty.
    #[error("the file is empty")]
    Empty,
    /// The file is not valid YAML, or has unknown or mistyped fields.
    #[error("{0}")]
    Yaml(String),
    /// The file has another `kind` or `apiVersion`.
    #[error(
        "no kind {kind:?} is registered for version {api_version:?}, expected {KIND:?} of {API_VERSION:?}"
    )]
    Kind {
        /// The file's `kind`.
        kind: String,
        /// The file's `apiVersion`.
        api_version: String,
    },
    /// Values that are not allowed, each with its path.
    #[error("{}", aggregated(.0))]
    Invalid(Vec<String>),
    /// A resource pattern would never take effect, because an earlier wildcard covers it.
    #[error("resource {resource:?} is masked by earlier rule {by:?}")]
    Masked {
        /// The resource pattern that is masked.
        resource: String,
        /// The earlier wildcard that already covers the resource.
        by: String,
    },
}

/// Joins errors in the format of a Kubernetes aggregate error.
fn aggregated(errors: &[String]) -> String {
    match errors {
        [one] => one.clone(),
        several => format!("[{}]", several.join(", ")),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Configuration {
    #[serde(default, deserialize_with = "or_default")]
    api_version: String,
    #[serde(default, deserialize_with = "or_default")]
    kind: String,
    #[serde(default, deserialize_with = "or_default")]
    resources: Vec<ResourceConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ResourceConfiguration {
    #[serde(default, deserialize_with = "or_default")]
    resources: Vec<String>,
    #[serde(default, deserialize_with = "or_default")]
    providers: Vec<ProviderConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProviderConfiguration {
    aesgcm: Option<Keys>,
    aescbc: Option<Keys>,
    secretbox: Option<Keys>,
    identity: Option<Identity>,
    kms: Option<KmsConfiguration>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Identity {}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Keys {
    #[serde(default, deserialize_with = "or_default")]
    keys: Vec<Key>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Key {
    #[serde(default, deserialize_with = "or_default")]
    name: String,
    #[serde(default, deserialize_with = "secret")]
    secret: Zeroizing<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct KmsConfiguration {
    #[serde(default, deserialize_with = "or_default")]
    api_version: String,
    #[serde(default, deserialize_with = "or_default")]
    name: String,
    cachesize: Option<i64>,
    #[serde(default, deserialize_with = "or_default")]
    endpoint: String,
    timeout: Option<String>,
}

/// Treats a null field like a missing field.
fn or_default<'de, D: Deserializer<'de>, T: Default + Deserialize<'de>>(
    deserializer: D,
) -> Result<T, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

fn secret<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Zeroizing<String>, D::Error> {
    or_default::<D, String>(deserializer).map(Zeroizing::new)
}

/// Decodes base64 as leniently as Go does: ignores line breaks and non-zero trailing bits.
fn decode_base64(text: &str) -> Option<Zeroizing<Vec<u8>>> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(
        &STANDARD,
        GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true),
    );
    let mut one_line = Zeroizing::new(String::with_capacity(text.len()));
    one_line.extend(text.chars().filter(|char| !matches!(char, '\r' | '\n')));
    LENIENT.decode(one_line.as_bytes()).map(Zeroizing::new).ok()
}

/// An entry of a rule's `resources`: `RESOURCE.GROUP`, or one of the wildcards `*.GROUP` and `*.*`. The core group is empty, as
/// in `secrets` and `*.`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Pattern<'a> {
    resource: &'a str,
    group: &'a str,
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a str) -> Self {
        let (resource, group) = text.split_once('.').unwrap_or((text, ""));
        Self { resource, group }
    }

    /// The two wildcards that match this pattern: `*.GROUP` and `*.*`.
    fn wildcards(self) -> [Self; 2] {
        let any = "*";
        [
            Self {
                resource: any,
                group: self.group,
            },
            Self {
                resource: any,
                group: any,
            },
        ]
    }
}

impl fmt::Display for Pattern<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.resource, self.group) {
            ("*", "") => f.write_str("*."),
            (resource, "") => f.write_str(resource),
            (resource, group) => write!(f, "{resource}.{group}"),
        }
    }
}

/// A warning for each pattern that matches no stored resource. `stored` holds pairs of group and resource.
pub(super) fn unmatched(patterns: &[String], stored: &[(&str, &str)]) -> Vec<String> {
    let stored = || {
        stored
            .iter()
            .map(|&(group, resource)| Pattern { resource, group })
    };
    let names: Vec<String> = stored().map(|one| one.to_string()).collect();
    patterns
        .iter()
        .map(|text| Pattern::parse(text))
        .filter(|pattern| !stored().any(|one| one == *pattern || one.wildcards().contains(pattern)))
        .map(|pattern| {
            format!(
                "{pattern} matches no stored resource, so it encrypts nothing; use one of {}",
                names.join(", ")
            )
        })
        .collect()
}

/// A parsed encryption rule, before any KMS plugin is contacted.
pub(super) struct ParsedRule {
    pub(super) resources: Vec<String>,
    pub(super) providers: Vec<ParsedProvider>,
}

/// A parsed provider. For a KMS provider, the plugin has not been contacted yet.
#[derive(Clone)]
pub(super) enum ParsedProvider {
    Identity,
    Static(Arc<StaticKeys>),
    Kms(KmsOptions),
}

/// Checks that `content` is a valid encryption configuration. Contacts no KMS plugin.
pub fn check(content: &[u8]) -> Result<(), ConfigurationError> {
    parse(content).map(drop)
}

/// Parses and validates an encryption configuration.
pub(super) fn parse(content: &[u8]) -> Result<Vec<ParsedRule>, ConfigurationError> {
    if content.is_empty() {
        return Err(ConfigurationError::Empty);
    }
    let text = drydock_connect::file::decode(content)
        .map_err(|error| ConfigurationError::Yaml(error.to_string()))?;
    let text = zeroize::Zeroizing::new(text.into_owned());
    let configuration: Configuration =
        serde_saphyr::from_str_with_options(&text, drydock_connect::file::yaml_options())
            .map_err(|error| ConfigurationError::Yaml(redact_parse_error(&error)))?;
    if (configuration.api_version.as_str(), configuration.kind.as_str()) != (API_VERSION, KIND) {
        return Err(ConfigurationError::Kind {
            kind: configuration.kind,
            api_version: configuration.api_version,
        });
    }
    let mut check = ConfigValidator::default();
    let elements = check.elements(configuration.resources);
    if check.errors.is_empty() {
        rules(elements)
    } else {
        Err(ConfigurationError::Invalid(check.errors))
    }
}

/// Builds one rule for each resource pattern in `elements`, the entries of the file's top-level `resources` list. Fails if an
/// earlier wildcard already covers a pattern.
///
/// If a later entry names the same resource again, that entry's providers are appended to the earlier rule. They only decrypt,
/// because a rule encrypts with its first provider.
fn rules(elements: Vec<ParsedRule>) -> Result<Vec<ParsedRule>, ConfigurationError> {
    let mut rules: Vec<ParsedRule> = Vec::new();
    let position = |rules: &[ParsedRule], name: &str| {
        let is_named = |rule: &ParsedRule| rule.resources.iter().any(|one| one == name);
        rules.iter().position(is_named)
    };
    for element in elements {
        for resource in &element.resources {
            let pattern = Pattern::parse(resource);
            let resource = pattern.to_string();
            for by in pattern.wildcards().map(|wildcard| wildcard.to_string()) {
                if position(&rules, &by).is_some() {
                    return Err(ConfigurationError::Masked { resource, by });
                }
            }
            let providers = element.providers.iter().cloned();
            match position(&rules, &resource).and_then(|at| rules.get_mut(at)) {
                Some(rule) => rule.providers.extend(providers),
                None => rules.push(ParsedRule {
                    resources: vec![resource],
                    providers: providers.collect(),
                }),
            }
        }
    }
    Ok(rules)
}

/// Reduces a parser error to its first line, without quoted text. The parser may quote an encryption key: as a value of the wrong
/// type, or as part of a field name if the space after the colon is missing.
fn redact_parse_error(error: &serde_saphyr::Error) -> String {
    let text = error.to_string();
    let line = text.lines().next().unwrap_or_default();
    match line.find("invalid ") {
        Some(at) => format!("{}invalid value", line.get(..at).unwrap_or_default()),
        None => line
            .split(['`', '"', '\''])
            .step_by(2)
            .collect::<Vec<_>>()
            .join("…"),
    }
}

/// Validates the entries of a configuration, and collects the errors that it finds.
#[derive(Default)]
struct ConfigValidator {
    errors: Vec<String>,
    kms_names: BTreeSet<String>,
}

impl ConfigValidator {
    fn required(&mut self, path: &str, text: &str) {
        self.errors.push(format!("{path}: Required value: {text}"));
    }

    fn invalid(&mut self, path: &str, value: &str, text: &str) {
        self.errors
            .push(format!("{path}: Invalid value: {value}: {text}"));
    }

    fn count(&mut self, path: &str, count: usize) -> bool {
        if count > MAX_LIST_LENGTH {
            self.errors.push(format!(
                "{path}: Too many: {count}: must have at most {MAX_LIST_LENGTH} items"
            ));
        }
        count <= MAX_LIST_LENGTH
    }

    fn elements(&mut self, configured: Vec<ResourceConfiguration>) -> Vec<ParsedRule> {
        if configured.is_empty() {
            self.required("resources", "at least one resources is required");
        }
        if !self.count("resources", configured.len()) {
            return Vec::new();
        }
        let mut elements = Vec::new();
        for (index, one) in configured.into_iter().enumerate() {
            let resources_path = format!("resources[{index}].resources");
            let providers_path = format!("resources[{index}].providers");
            self.resources(&resources_path, &one.resources);
            if one.providers.is_empty() {
                let text = format!("at least one {providers_path} is required");
                self.required(&providers_path, &text);
            }
            if !self.count(&providers_path, one.providers.len()) {
                continue;
            }
            let mut providers = Vec::new();
            for (at, provider) in one.providers.into_iter().enumerate() {
                providers.extend(self.provider(&format!("{providers_path}[{at}]"), provider));
            }
            elements.push(ParsedRule {
                resources: one.resources,
                providers,
            });
        }
        elements
    }

    fn resources(&mut self, path: &str, resources: &[String]) {
        if resources.is_empty() {
            self.required(path, &format!("at least one {path} is required"));
        }
        if !self.count(path, resources.len()) {
            return;
        }
        let (has_duplicates, has_overlaps) = duplicates_and_overlaps(resources);
        for (is_so, text) in [
            (
                has_duplicates,
                "the same resource cannot be specified multiple times",
            ),
            (
                has_overlaps,
                "using overlapping resources such as 'secrets' and '*.' in the same resource list is not allowed as they \
                 will be masked",
            ),
        ] {
            if is_so {
                let shown = json!(resources).to_string();
                self.invalid(path, &shown, text);
            }
        }
        for (index, resource) in resources.iter().enumerate() {
            let pattern = Pattern::parse(resource);
            let text = if resource.to_lowercase() != *resource {
                "resource name should not contain capital letters"
            } else if resource == "*" {
                "use '*.' to encrypt all the resources from core API group or *.* to encrypt all resources"
            } else if [
                "apiserveripinfo",
                "serviceipallocations",
                "servicenodeportallocations",
            ]
            .contains(&resource.as_str())
            {
                "resources which do not have REST API/s cannot be encrypted"
            } else if pattern.group == "events.k8s.io" {
                "'*.events.k8s.io' objects are stored using the 'events' API group in etcd. Use 'events' instead in the \
                 config file"
            } else if pattern.group == "extensions" {
                "'extensions' group has been removed and cannot be used for encryption"
            } else if pattern.group == "*" && pattern.resource != "*" {
                "encrypting the same resource across groups is not supported"
            } else {
                continue;
            };
            self.invalid(&format!("{path}[{index}]"), &format!("{resource:?}"), text);
        }
    }

    fn provider(&mut self, path: &str, provider: ProviderConfiguration) -> Option<ParsedProvider> {
        let ProviderConfiguration {
            aesgcm,
            aescbc,
            secretbox,
            identity,
            kms,
        } = provider;
        let given = [
            aesgcm.is_some(),
            aescbc.is_some(),
            secretbox.is_some(),
            identity.is_some(),
            kms.is_some(),
        ];
        match given.into_iter().filter(|given| *given).count() {
            0 => self.invalid(
                path,
                r#"{"AESGCM":null,"AESCBC":null,"Secretbox":null,"Identity":null,"KMS":null}"#,
                "provider does not contain any of the expected providers: KMS, AESGCM, AESCBC, Secretbox, Identity",
            ),
            1 => {}
            // kube-apiserver prints the whole provider entry here. Print `REDACTED` instead, because the entry may hold
            // encryption keys.
            _ => self.invalid(
                path,
                "\"REDACTED\"",
                "more than one provider specified in a single element, should split into different list elements",
            ),
        }
        if let Some(kms) = kms {
            return self.kms(&format!("{path}.kms"), kms).map(ParsedProvider::Kms);
        }
        let keys = [
            (CipherKind::AesGcm, aesgcm),
            (CipherKind::AesCbc, aescbc),
            (CipherKind::Secretbox, secretbox),
        ];
        let keys = keys.into_iter().find_map(|(kind, keys)| Some((kind, keys?)));
        let Some((kind, keys)) = keys else {
            return identity.map(|Identity {}| ParsedProvider::Identity);
        };
        let keys = self.keys(&format!("{path}.{}.keys", kind.name()), kind, keys.keys);
        Some(ParsedProvider::Static(Arc::new(StaticKeys { kind, keys })))
    }

    fn keys(&mut self, path: &str, kind: CipherKind, keys: Vec<Key>) -> Vec<StaticKey> {
        if keys.is_empty() {
            self.required(path, "at least one keys is required");
        }
        if !self.count(path, keys.len()) {
            return Vec::new();
        }
        let mut usable = Vec::new();
        for (index, key) in keys.into_iter().enumerate() {
            if key.name.is_empty() {
                self.required(
                    &format!("{path}[{index}].name"),
                    "name is a mandatory field for a key",
                );
            }
            let path = format!("{path}[{index}].secret");
            if key.secret.is_empty() {
                self.required(&path, "secret is a mandatory field for a key");
                continue;
            }
            let Some(secret) = decode_base64(&key.secret) else {
                self.invalid(&path, "\"REDACTED\"", "secrets must be base64 encoded");
                continue;
            };
            if let Some(key) = StaticKey::new(kind, &key.name, &secret) {
                usable.push(key);
                continue;
            }
            let lengths: Vec<_> = kind.key_lengths().iter().map(ToString::to_string).collect();
            let text = format!(
                "secret is not of the expected length, got {}, expected one of [{}]",
                secret.len(),
                lengths.join(" ")
            );
            self.invalid(&path, "\"REDACTED\"", &text);
        }
        usable
    }

    fn kms(&mut self, path: &str, kms: KmsConfiguration) -> Option<KmsOptions> {
        let before = self.errors.len();
        let at = |field: &str| format!("{path}.{field}");
        let quoted = |text: &str| format!("{text:?}");
        let is_v1 = matches!(kms.api_version.as_str(), "v1" | "");
        if kms.name.is_empty() {
            self.required(&at("name"), "name is a mandatory field for a provider");
        }
        if !is_v1 && kms.name.contains(':') {
            let text = format!("invalid KMS provider name {}, must not contain ':'", kms.name);
            self.invalid(&at("name"), &quoted(&kms.name), &text);
        }
        if !self.kms_names.insert(kms.name.clone()) && !is_v1 {
            let text = format!("duplicate KMS provider name {}, names must be unique", kms.name);
            self.invalid(&at("name"), &quoted(&kms.name), &text);
        }
        let timeout = self.timeout(
            &at("timeout"),
            kms.timeout.as_deref().unwrap_or(DEFAULT_KMS_TIMEOUT),
        );
        let endpoint = if kms.endpoint.is_empty() {
            self.invalid(&at("endpoint"), "\"\"", "endpoint is a mandatory field for a kms");
            None
        } else {
            let endpoint: Result<Endpoint, BadEndpoint> = kms.endpoint.parse();
            if let Err(error) = &endpoint {
                self.invalid(&at("endpoint"), &quoted(&kms.endpoint), &error.to_string());
            }
            endpoint.ok()
        };
        if let Some(size) = kms.cachesize
            && !is_v1
        {
            self.invalid(
                &at("cachesize"),
                &size.to_string(),
                "cachesize is not supported in v2",
            );
        }
        if is_v1 {
            self.invalid(
                &at("apiVersion"),
                "\"v1\"",
                "KMSv1 is deprecated and not served. Use KMSv2 instead.",
            );
        } else if kms.api_version != "v2" {
            self.invalid(
                &at("apiVersion"),
                &quoted(&kms.api_version),
                "unsupported apiVersion apiVersion for KMS provider, only v1 and v2 are supported",
            );
        }
        if self.errors.len() > before {
            return None;
        }
        Some(KmsOptions {
            name: kms.name,
            endpoint: endpoint?,
            timeout: timeout?,
        })
    }

    fn timeout(&mut self, path: &str, text: &str) -> Option<Duration> {
        let Ok(nanos) = parse_go_duration(text) else {
            self.errors
                .push(format!("{path}: time: invalid duration {text:?}"));
            return None;
        };
        let nanos = u64::try_from(nanos).unwrap_or_default();
        if nanos == 0 {
            self.invalid(path, &format!("{text:?}"), "timeout should be a positive value");
            return None;
        }
        Some(Duration::from_nanos(nanos))
    }
}

/// Returns whether the list has duplicate patterns, and whether it has overlapping patterns. As in kube-apiserver, a repeated
/// wildcard counts as both.
fn duplicates_and_overlaps(resources: &[String]) -> (bool, bool) {
    let patterns: Vec<_> = resources.iter().map(|text| Pattern::parse(text)).collect();
    let (mut has_duplicates, mut has_overlaps) = (false, false);
    for (index, one) in patterns.iter().enumerate() {
        for (_, other) in patterns.iter().enumerate().filter(|(at, _)| *at != index) {
            if one == other && !has_duplicates {
                has_duplicates = true;
                continue;
            }
            let is_wildcard = one.resource == "*" || other.resource == "*";
            has_overlaps |= *one == ALL_RESOURCES || (one.group == other.group && is_wildcard);
        }
    }
    (has_duplicates, has_overlaps)
}
