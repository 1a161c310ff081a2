//! What release 0.1.0 stored is served as it served it. Its server wrote the files of `tests/fixtures/0.1.0`: never
//! regenerate them. Export 2 and the etcd values are encrypted, each kind by another provider.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::{Etcd, own_binaries};
use drydock_tests::objects::ROOT;
use drydock_tests::standalone::Standalone;
use serde_json::{Value, json};
use tokio::process::Command;

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/0.1.0");

fn encryption() -> String {
    format!("--encryption-provider-config={FIXTURES}/encryption.yaml")
}

async fn serves_the_objects(flags: &[&str]) -> Result<()> {
    let server = Standalone::start_with(&[flags, &[&encryption()]].concat()).await?;
    let caller = server.caller(Protocol::Http2)?;
    let objects: BTreeMap<String, Value> =
        serde_json::from_slice(&std::fs::read(format!("{FIXTURES}/objects.json"))?)?;
    for (resource, mut object) in objects {
        let list = caller.get(&format!("{ROOT}/{resource}")).await?.expect(200)?;
        object["metadata"]["resourceVersion"] = list["items"][0]["metadata"]["resourceVersion"].clone();
        assert_eq!(list["items"], json!([object]));
    }
    Ok(())
}

#[tokio::test]
async fn exports_are_imported() -> Result<()> {
    for format in [1, 2] {
        let directory = tempfile::tempdir()?;
        let data = directory.path().join("data").display().to_string();
        let output = Command::new(own_binaries().await?.join("drydock-apiserver"))
            .args(["storage", "import", "--data-dir", &data, &encryption()])
            .arg(format!("--from={FIXTURES}/format-{format}.export"))
            .output()
            .await?;
        ensure!(output.status.success(), "{output:?}");
        serves_the_objects(&["--data-dir", &data]).await?;
    }
    Ok(())
}

#[tokio::test]
async fn the_etcd_layout_is_served() -> Result<()> {
    let etcd = Etcd::start(1, &[]).await?;
    let values: BTreeMap<String, String> =
        serde_json::from_slice(&std::fs::read(format!("{FIXTURES}/etcd-layout-1.json"))?)?;
    for (key, value) in values {
        etcd.etcdctl(&["put", &key], &STANDARD.decode(value)?).await?;
    }
    let flags = etcd.server_flags();
    serves_the_objects(&flags.iter().map(String::as_str).collect::<Vec<_>>()).await
}
