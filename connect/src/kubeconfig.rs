//! Kubeconfig files. kube's own reader rejects duplicate keys, and takes empty values for present ones.
//!
//! No type here implements `Debug`: they contain secrets.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_saphyr::options::DuplicateKeyPolicy;

use crate::{Error, file};

/// Merged files: the first entry of each name, and the first current context.
#[derive(Default)]
pub(crate) struct Kubeconfig {
    pub(crate) current_context: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
    pub(crate) clusters: BTreeMap<String, Cluster>,
    pub(crate) users: BTreeMap<String, User>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Document {
    current_context: Option<String>,
    contexts: Option<Vec<Named>>,
    clusters: Option<Vec<Named>>,
    users: Option<Vec<Named>>,
}

#[derive(Deserialize)]
struct Named {
    name: Option<String>,
    context: Option<Context>,
    cluster: Option<Cluster>,
    user: Option<User>,
}

/// A context of a kubeconfig.
#[derive(Clone, Default, Deserialize)]
pub struct Context {
    pub cluster: Option<String>,
    pub user: Option<String>,
    pub namespace: Option<String>,
}

/// A cluster of a kubeconfig.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Cluster {
    pub server: Option<String>,
    pub proxy_url: Option<String>,
    pub tls_server_name: Option<String>,
    pub insecure_skip_tls_verify: Option<bool>,
    pub certificate_authority: Option<String>,
    pub disable_compression: Option<bool>,
    pub(crate) certificate_authority_data: Option<String>,
    pub(crate) extensions: Option<Vec<Value>>,
}

/// A user of a kubeconfig.
#[derive(Clone, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct User {
    pub token: Option<String>,
    pub username: Option<String>,
    pub password: Option<String>,
    pub client_certificate: Option<String>,
    pub client_key: Option<String>,
    pub r#as: Option<String>,
    pub as_uid: Option<String>,
    pub as_groups: Option<Vec<String>>,
    pub as_user_extra: Option<BTreeMap<String, Vec<String>>>,
    #[serde(rename = "tokenFile")]
    pub(crate) token_file: Option<String>,
    pub(crate) client_certificate_data: Option<String>,
    pub(crate) client_key_data: Option<String>,
    pub(crate) exec: Option<Exec>,
    pub(crate) auth_provider: Option<Provider>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Exec {
    pub(crate) api_version: Option<String>,
    pub(crate) command: Option<String>,
    pub(crate) args: Option<Vec<String>>,
    pub(crate) env: Option<Vec<Variable>>,
    pub(crate) install_hint: Option<String>,
    pub(crate) interactive_mode: Option<String>,
    pub(crate) provide_cluster_info: Option<bool>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct Variable {
    pub(crate) name: String,
    pub(crate) value: Option<String>,
}

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Provider {
    pub(crate) name: String,
    pub(crate) config: Option<BTreeMap<String, Option<String>>>,
    /// The file and the user that refreshed tokens are saved to.
    #[serde(skip)]
    pub(crate) origin: (PathBuf, String),
}

impl Kubeconfig {
    pub(crate) fn read(path: &Path) -> Result<Self, Error> {
        let mut config = Self::default();
        config.add(path)?;
        Ok(config)
    }

    /// Merges those of the files that exist.
    pub(crate) fn merged(paths: &[PathBuf]) -> Result<Self, Error> {
        let mut config = Self::default();
        for path in paths {
            match config.add(path) {
                Err(Error::NoFile(_)) => {}
                added => added?,
            }
        }
        Ok(config)
    }

    fn add(&mut self, path: &Path) -> Result<(), Error> {
        let directory = path.parent().unwrap_or(path);
        for mut document in documents::<Document>(path)? {
            unset_empty([&mut document.current_context]);
            self.current_context = self.current_context.take().or(document.current_context);
            for named in document.contexts.into_iter().flatten() {
                let context = named.context.unwrap_or_default().normalized();
                self.contexts
                    .entry(named.name.unwrap_or_default())
                    .or_insert(context);
            }
            for named in document.clusters.into_iter().flatten() {
                let cluster = named.cluster.unwrap_or_default().normalized(directory);
                self.clusters
                    .entry(named.name.unwrap_or_default())
                    .or_insert(cluster);
            }
            for named in document.users.into_iter().flatten() {
                let name = named.name.unwrap_or_default();
                let mut user = named.user.unwrap_or_default().normalized(directory);
                if let Some(provider) = &mut user.auth_provider {
                    provider.origin = (path.to_owned(), name.clone());
                }
                self.users.entry(name).or_insert(user);
            }
        }
        Ok(())
    }
}

impl Context {
    pub(crate) fn normalized(mut self) -> Self {
        unset_empty([&mut self.cluster, &mut self.user, &mut self.namespace]);
        self
    }
}

impl Cluster {
    pub(crate) fn normalized(mut self, directory: &Path) -> Self {
        unset_empty([
            &mut self.server,
            &mut self.proxy_url,
            &mut self.tls_server_name,
            &mut self.certificate_authority_data,
        ]);
        resolve(directory, &mut self.certificate_authority);
        self
    }

    pub(crate) fn ca(&self) -> Result<Option<Vec<u8>>, Error> {
        data_or_file(
            "certificate-authority-data",
            self.certificate_authority_data.as_deref(),
            self.certificate_authority.as_deref(),
        )
    }
}

impl User {
    pub(crate) fn has_authorization(&self) -> bool {
        self.token.is_some()
            || self.token_file.is_some()
            || self.username.is_some()
            || self.exec.is_some()
            || self.auth_provider.is_some()
    }

    pub(crate) fn normalized(mut self, directory: &Path) -> Self {
        unset_empty([
            &mut self.token,
            &mut self.username,
            &mut self.password,
            &mut self.r#as,
            &mut self.as_uid,
            &mut self.client_certificate_data,
            &mut self.client_key_data,
        ]);
        self.as_groups.take_if(|groups| {
            groups.retain(|group| !group.is_empty());
            groups.is_empty()
        });
        for path in [
            &mut self.token_file,
            &mut self.client_certificate,
            &mut self.client_key,
        ] {
            resolve(directory, path);
        }
        // A bare name is looked up in PATH.
        if let Some(Exec { command, .. }) = &mut self.exec
            && command
                .as_ref()
                .is_some_and(|name| name.contains(std::path::MAIN_SEPARATOR))
        {
            resolve(directory, command);
        }
        self
    }
}

/// For kubectl, an empty value is an absent one.
fn unset_empty<const N: usize>(values: [&mut Option<String>; N]) {
    for value in values {
        value.take_if(|text| text.is_empty());
    }
}

fn resolve(directory: &Path, path: &mut Option<String>) {
    let named = path.take().filter(|path| !path.is_empty());
    *path = named.map(|path| directory.join(path).to_string_lossy().into_owned());
}

pub(crate) fn read(path: impl AsRef<Path>) -> Result<Vec<u8>, Error> {
    file::read(&path).map_err(|error| Error::of_file(path.as_ref(), error))
}

/// The content of the base64 `field`, else of its file.
pub(crate) fn data_or_file(
    field: &'static str,
    data: Option<&str>,
    file: Option<&str>,
) -> Result<Option<Vec<u8>>, Error> {
    let Some(data) = data else {
        return file.map(read).transpose();
    };
    let decoded = STANDARD.decode(data.replace(['\r', '\n'], ""));
    decoded.map(Some).map_err(|_| Error::Invalid(field, "base64"))
}

pub(crate) fn documents<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, Error> {
    let mut options = file::yaml_options();
    options.duplicate_keys = DuplicateKeyPolicy::LastWins;
    let bytes = read(path)?;
    serde_saphyr::from_str_multiple_with_options::<T, Vec<T>>(&file::decode_lossy(&bytes).0, options).map_err(
        |error| {
            if file::exceeds_yaml_limit(&error) {
                return Error::TooComplex(path.to_owned());
            }
            Error::Syntax(path.to_owned(), error.location().map_or(1, |at| at.line()))
        },
    )
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn parse(bytes: impl AsRef<[u8]>) -> Result<Kubeconfig, Error> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        Kubeconfig::read(file.path())
    }

    #[test]
    fn errors_name_the_line_and_never_quote_the_file() {
        for (user, line) in [
            ("\n    token: FAKE-TOKEN\n\tx: y", ""),
            (" FAKE-TOKEN", "3"),
            (" {token: *FAKE-TOKEN}", "3"),
        ] {
            let error = parse(format!("users:\n- name: u\n  user:{user}\n"))
                .err()
                .unwrap();
            let error = format!("{error} {error:?}");
            assert!(
                error.contains(&format!("at line {line}")) && !error.contains("FAKE-TOKEN"),
                "{error}"
            );
        }
    }

    #[test]
    fn byte_order_marks_and_several_documents_are_read() {
        let text = "\u{feff}current-context: ''\nusers: null\n---\ncurrent-context: ä\n---\n";
        let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        for bytes in [Vec::from(text), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(parse(bytes).unwrap().current_context.unwrap(), "ä");
        }
    }

    #[test]
    fn aliases_are_limited_only_by_what_they_expand_to() {
        let with_aliases = |server: &str, count| {
            let aliases = (0..count).map(|number| format!("- {{name: c{number}, cluster: *c}}\n"));
            let aliases: String = aliases.collect();
            parse(format!(
                "clusters:\n- {{name: c, cluster: &c {{server: {server}}}}}\n{aliases}"
            ))
        };
        assert_eq!(with_aliases("a", 120).unwrap().clusters.len(), 121);
        let error = with_aliases(&"a".repeat(20_000), 2_000).err().unwrap();
        assert_matches!(error, Error::TooComplex(_), "{error}");
    }
}
