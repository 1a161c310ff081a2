//! `interceptors`: lists a pod's interceptors, the steps that run on its EvictionRequest ("request") before the pod is evicted.

use std::collections::BTreeMap;

use drydock_analysis::preflight::{
    ClusterFacts, InterceptorActivity, InterceptorIndex, ParsedPod, interceptor_activity,
};
use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictionrequest::EvictionRequest;
use drydock_drain::hooks;
use drydock_drain::interceptors::Interceptor;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::times::ago;
use drydock_machinery::clock::Clock;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use serde_json::{Value, json};

use crate::args::{Format, PodFlags, pod_name};
use crate::cluster::installation;
use crate::cluster::tolerant_reader::TolerantReader;
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::{counted, print_as_or};
use crate::terminal::{note, printable};
use crate::views::table::table;
use crate::wait::repeat::{WatchState, repeat};

/// A pod's interceptors in order, with details for the output.
struct InterceptorListing {
    rows: Vec<(Interceptor, InterceptorActivity)>,
    /// Lines on what each EvictionHook does and waits for, by the name of its interceptor.
    hooks: BTreeMap<String, Vec<String>>,
    /// Warnings about faults in the declarations of the pod's interceptors, and about what could not be read.
    notes: Vec<String>,
}

pub(super) async fn run(session: &Session, flags: &PodFlags, clock: &dyn Clock) -> Result<(), Error> {
    if flags.watch {
        return repeat(session, async || {
            let found = find(session, flags, clock).await?;
            let mut text = render(&found, clock.now(), false);
            text.extend(found.notes.iter().map(|line| printable(line) + "\n"));
            Ok((text, WatchState::Continue))
        })
        .await;
    }
    let found = find(session, flags, clock).await?;
    let now = clock.now();
    let data: Vec<Value> = found
        .rows
        .iter()
        .map(|(interceptor, activity)| {
            let mut row = json!({
                "name": interceptor.name, "priority": interceptor.priority, "source": interceptor.source,
                "heard": describe(activity, now),
            });
            if let Some((row, lines)) = row.as_object_mut().zip(found.hooks.get(&interceptor.name)) {
                row.insert("hook".to_owned(), json!(lines));
            }
            row
        })
        .collect();
    print_as_or(flags.output, &data, || {
        render(&found, now, flags.output == Some(Format::Wide))
    })?;
    for line in &found.notes {
        note(&printable(line));
    }
    Ok(())
}

async fn find(session: &Session, flags: &PodFlags, clock: &dyn Clock) -> Result<InterceptorListing, Error> {
    let namespace = session.namespace();
    let whole = session
        .get_as::<Pod, ParsedPod>(Some(namespace), pod_name(&flags.pod))
        .await?;
    let pod = &whole.pod;
    let (read, namespaces) = (TolerantReader::new(session), [namespace].into());
    let (its_namespace, rules, hooks) = tokio::try_join!(
        Box::pin(async { read.or_default("the namespace", session.find(None, namespace).await) }),
        read.all("EvictionInterceptors"),
        Box::pin(read.hooks(&namespaces)),
    )?;
    let mut facts = ClusterFacts {
        rules,
        hooks,
        namespaces: its_namespace
            .map(|one| (namespace.to_owned(), one))
            .into_iter()
            .collect(),
        ..ClusterFacts::default()
    };
    if pod_fields::workload(pod).is_some() {
        let (workloads, settings) = tokio::join!(
            Box::pin(read.workloads(&namespaces)),
            Box::pin(installation::settings(session))
        );
        facts.workloads = workloads?;
        read.unread().add_guesses(&settings);
        facts.settings = settings;
    }
    // An interceptor's last heartbeat may be in any request, so list the requests of all namespaces. If that is forbidden, list
    // those of the pod's namespace.
    let all = ListParams::default();
    let requests: Vec<EvictionRequest> = match session.list_trimmed(None, &all, Some).await {
        Err(error) if error.is_forbidden() => session.list_trimmed(Some(namespace), &all, Some).await?,
        result => result?,
    };
    let pod_request = requests.iter().find(|request| {
        request.metadata.namespace.as_deref() == Some(namespace)
            && request.metadata.name.as_deref() == Some(pod_fields::uid(pod))
    });
    let found = InterceptorIndex::new(&facts).of(&whole);
    let mut notes: Vec<String> = found
        .warnings
        .iter()
        .map(|fault| format!("Warning: {fault}"))
        .collect();
    notes.extend(
        found
            .unreadable
            .iter()
            .chain(&found.unknown_rule)
            .map(|fault| format!("Blocks the eviction: {fault}")),
    );
    notes.extend(
        found
            .excess
            .map(|excess| format!("The request will be canceled, since {excess}")),
    );
    if pod_request.is_none() {
        notes.extend(
            read.unread()
                .iter()
                .map(|what| format!("The list may be incomplete. Could not read: {what}")),
        );
    }
    let interceptors = as_requested(found.interceptors, pod_request);
    let described = interceptors.iter().filter_map(|one| {
        let hook = hooks::find(&facts.hooks, namespace, &one.name)?;
        Some((one.name.clone(), hook_lines(session, hook)))
    });
    let hooks = described.collect();
    let now = clock.now();
    let rows = interceptors
        .into_iter()
        .map(|interceptor| {
            let activity = interceptor_activity(&interceptor.name, &requests, now);
            (interceptor, activity)
        })
        .collect();
    Ok(InterceptorListing { rows, hooks, notes })
}

fn hook_lines(session: &Session, hook: &EvictionHook) -> Vec<String> {
    let mut lines = vec![hooks::describe(hook)];
    lines.extend(
        hooks::fault(hook)
            .into_iter()
            .chain(hooks::describe_slot_holders(hook)),
    );
    for (text, command) in hooks::failed_jobs(hook) {
        lines.extend([text, format!("  {}", session.for_same_cluster(&command))]);
    }
    lines
}

/// The interceptors that the status of the pod's request lists. That list never changes once it is set. Returns `declared` if
/// there is no such list yet.
fn as_requested(declared: Vec<Interceptor>, request: Option<&EvictionRequest>) -> Vec<Interceptor> {
    let stored = request.and_then(|request| request.status.as_ref());
    let stored = stored.map_or_default(|status| status.target_interceptors.as_slice());
    if stored.is_empty() {
        return declared;
    }
    stored
        .iter()
        .map(|target| {
            let known = declared.iter().find(|known| known.name == target.name);
            known.cloned().unwrap_or_else(|| Interceptor {
                name: target.name.clone(),
                priority: None,
                source: "the eviction request".to_owned(),
            })
        })
        .collect()
}

fn describe(activity: &InterceptorActivity, now: Timestamp) -> String {
    match activity {
        InterceptorActivity::BuiltIn => "built in".to_owned(),
        InterceptorActivity::LastReported(at) => format!("{} ago", ago(Some(*at), now)),
        InterceptorActivity::Silent(since, requests) => {
            format!(
                "no heartbeat for {} in {}",
                ago(Some(*since), now),
                counted(*requests, "request")
            )
        }
        InterceptorActivity::NeverActivated => "never activated".to_owned(),
    }
}

fn render(found: &InterceptorListing, now: Timestamp, is_wide: bool) -> String {
    let mut header = vec!["ORDER", "INTERCEPTOR", "PRIORITY", "HEARTBEAT"];
    if is_wide {
        header.push("SOURCE");
    }
    let rows: Vec<Vec<String>> = found
        .rows
        .iter()
        .enumerate()
        .map(|(index, (interceptor, activity))| {
            let mut row = vec![
                (index + 1).to_string(),
                interceptor.name.clone(),
                interceptor
                    .priority
                    .map_or_else(|| "-".to_owned(), |priority| priority.to_string()),
                describe(activity, now),
            ];
            if is_wide {
                row.push(interceptor.source.clone());
            }
            row.iter().map(|cell| printable(cell)).collect()
        })
        .collect();
    let mut text = table(&header, &rows);
    text.extend(found.hooks.values().flatten().map(|line| printable(line) + "\n"));
    text
}
