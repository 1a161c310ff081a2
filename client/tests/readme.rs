//! Compiles the README's snippets, which leave out their imports and so cannot be doctests.
#![cfg(test)]
#![cfg(feature = "sdk")]
#![allow(
    dead_code,
    clippy::pedantic,
    clippy::print_stdout,
    reason = "the snippets are never run"
)]

use std::time::Duration;

use drydock_client::drain::{Drain, Outcome};
use drydock_client::interceptor::{self, BoxError};
use drydock_client::requester::Requester;
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use tokio::time::timeout;

async fn request_an_eviction(client: Client, pod: Pod) -> Result<(), BoxError> {
    let requester = Requester::new(client, "rebalancer.example.com");
    let request = requester.request(&pod).await?;
    match timeout(Duration::from_secs(600), requester.wait(&request)).await {
        Ok(outcome) => println!("{:?}", outcome?),
        Err(_) => requester.withdraw(&request).await?,
    }
    Ok(())
}

async fn drain_nodes(client: Client) -> Result<(), BoxError> {
    match Drain::new("replace-disk", ["node-b"])
        .run(client, Duration::from_secs(600))
        .await?
    {
        Outcome::Drained => println!("node-b is empty"),
        Outcome::TimedOut(blockers) => println!("still waiting for {blockers:?}"),
        _ => println!("somebody has ended the drain"),
    }
    Ok(())
}

async fn back_up(_namespace: &str, _pod: &str) -> Result<(), BoxError> {
    Ok(())
}

async fn intercept_evictions(client: Client) -> Result<(), BoxError> {
    interceptor::run(Api::all(client), "backup.example.com", |turn| async move {
        turn.progress("Copying the data.");
        back_up(turn.namespace(), turn.pod_name()).await?;
        Ok("The backup is done.".to_owned())
    })
    .await?;
    Ok(())
}

#[test]
fn this_file_has_every_snippet() {
    let compact = |code: &str| code.split_whitespace().collect::<String>();
    let compiled = compact(include_str!("readme.rs"));
    let blocks: Vec<&str> = include_str!("../README.md").split("```rust\n").skip(1).collect();
    assert!(!blocks.is_empty());
    for block in blocks {
        let (snippet, _) = block.split_once("```").unwrap();
        assert!(compiled.contains(&compact(snippet)), "copy this here:\n{snippet}");
    }
}
