//! The flags of `rollout start` for gates: checks that must pass before a node's drain starts, or before the node counts as done.

use clap::Args;
use drydock_client::noderollout::{Gate, GateObjects, GatePrometheus, GateTime};
use drydock_drain::rollout::alerts::OTHER_ALERTS;
use serde_json::json;

use crate::args::selectors;

/// The CEL expression of `--freeze-configmap`. Any value of `frozen` but `false` freezes the rollout, so that a typo does not let
/// a node's drain start.
const NOT_FROZEN: &str = "!has(object.data) || !('frozen' in object.data) || object.data.frozen == 'false'";

#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Gates")]
pub(super) struct GateFlags {
    /// Start a node's drain only while this CEL expression over the variable node is true. Repeatable.
    #[arg(long, value_name = "NAME=CEL", value_parser = |text: &str| on_node(text, GateTime::Before))]
    before_gate: Vec<Gate>,
    /// After a node returns to service, count it as done only once this CEL expression over the variable node is true.
    /// Repeatable.
    #[arg(long, value_name = "NAME=CEL", value_parser = |text: &str| on_node(text, GateTime::After))]
    after_gate: Vec<Gate>,
    /// Start a node's drain only while a CEL expression is true for every selected object, which the expression reads as
    /// the variable object. Write 'NAME=APIVERSION/RESOURCE[/OBJECT] [-n NAMESPACE] [-l SELECTOR]: CEL'. Repeatable.
    #[arg(long, value_name = "GATE", value_parser = on_objects)]
    object_gate: Vec<Gate>,
    /// Start a node's drain only while this config map exists, and its key "frozen" is missing or "false".
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = freeze)]
    freeze_configmap: Option<Gate>,
    /// Start no node while Prometheus has a firing or pending alert with these labels, such as severity=critical,team=~"db|web".
    #[arg(long, value_name = "MATCHERS", value_parser = alerts_query)]
    block_on_alerts: Option<String>,
    /// The Prometheus server that --block-on-alerts queries, by its name in the chart value rollouts.prometheus.sources
    /// or in the controller's --prometheus-source.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "main",
        requires = "block_on_alerts"
    )]
    prometheus_source: String,
}

impl GateFlags {
    pub(super) fn gates(&self) -> Vec<Gate> {
        let alerts = self.block_on_alerts.as_ref().map(|query| {
            let mut prometheus = GatePrometheus::default();
            prometheus.source.clone_from(&self.prometheus_source);
            prometheus.query.clone_from(query);
            Gate {
                name: "alerts".to_owned(),
                prometheus: Some(prometheus),
                ..Gate::default()
            }
        });
        let given = self.before_gate.iter().chain(&self.after_gate);
        let given = given.chain(&self.object_gate).chain(&self.freeze_configmap);
        given.cloned().chain(alerts).collect()
    }
}

fn on_node(text: &str, when: GateTime) -> Result<Gate, &'static str> {
    match text.split_once('=') {
        // Reject an expression without `NAME=`, which would otherwise be split at its own `==`, `!=`, `<=` or `>=`.
        Some((name, expression)) if !expression.starts_with('=') && !name.contains(['!', '<', '>']) => {
            Ok(Gate {
                name: name.to_owned(),
                when,
                expression: expression.to_owned(),
                ..Gate::default()
            })
        }
        _ => Err("expected NAME=CEL"),
    }
}

fn on_objects(text: &str) -> Result<Gate, String> {
    const EXPECTED: &str = "expected 'NAME=APIVERSION/RESOURCE[/OBJECT] [-n NAMESPACE] [-l SELECTOR]: CEL', such as \
        'db=apps/v1/statefulsets/db -n shop: object.status.readyReplicas == 3'";
    let (name, rest) = text.split_once('=').ok_or(EXPECTED)?;
    let (source, expression) = rest.split_once(": ").ok_or(EXPECTED)?;
    // A selector can contain spaces, so everything after `-l` is the selector.
    let (source, selector) = source.split_once(" -l ").unwrap_or((source, ""));
    let (path, namespace) = match source.split_whitespace().collect::<Vec<_>>()[..] {
        [path] => (path, ""),
        [path, "-n", namespace] => (path, namespace),
        _ => return Err(EXPECTED.to_owned()),
    };
    let (api_version, resource, object) = match path.split('/').collect::<Vec<_>>()[..] {
        ["v1", resource] => ("v1".to_owned(), resource, ""),
        ["v1", resource, object] => ("v1".to_owned(), resource, object),
        [group, version, resource] => (format!("{group}/{version}"), resource, ""),
        [group, version, resource, object] => (format!("{group}/{version}"), resource, object),
        _ => return Err(EXPECTED.to_owned()),
    };
    let mut objects = GateObjects::default();
    objects.api_version = api_version;
    resource.clone_into(&mut objects.resource);
    namespace.clone_into(&mut objects.namespace);
    object.clone_into(&mut objects.name);
    objects.label_selector = selectors::pods("-l", selector).map_err(|error| error.to_string())?;
    Ok(Gate {
        name: name.to_owned(),
        expression: expression.trim().to_owned(),
        objects: Some(objects),
        ..Gate::default()
    })
}

fn freeze(text: &str) -> Result<Gate, String> {
    let is_name = |word: &str| !word.is_empty() && !word.contains([' ', '/', ':']);
    match text.split_once('/') {
        Some((namespace, name)) if is_name(namespace) && is_name(name) => on_objects(&format!(
            "freeze=v1/configmaps/{name} -n {namespace}: {NOT_FROZEN}"
        )),
        _ => Err("expected NAMESPACE/NAME".to_owned()),
    }
}

/// Builds the Prometheus query for `--block-on-alerts` from its label matchers. Quotes around the values are optional, since a
/// shell often removes them.
fn alerts_query(text: &str) -> Result<String, &'static str> {
    const EXPECTED: &str =
        r#"expected label matchers with =, !=, =~ or !~, such as severity=critical,team=~"db|web""#;
    let text = text.trim();
    let mut rest = text
        .strip_prefix('{')
        .and_then(|inner| inner.strip_suffix('}'))
        .unwrap_or(text);
    let mut matchers = vec![OTHER_ALERTS.to_owned()];
    loop {
        let (label, tail) = rest.split_at(rest.find(['=', '!']).ok_or(EXPECTED)?);
        let label = label.trim();
        let (operator, tail) = ["=~", "!~", "!=", "="]
            .into_iter()
            .find_map(|operator| Some((operator, tail.strip_prefix(operator)?.trim_start())))
            .ok_or(EXPECTED)?;
        let (value, tail) = label_value(tail).ok_or(EXPECTED)?;
        let is_label = label.starts_with(|one: char| !one.is_ascii_digit())
            && label.chars().all(|one| one.is_ascii_alphanumeric() || one == '_');
        if !is_label {
            return Err(EXPECTED);
        }
        matchers.push(format!("{label}{operator}{}", json!(value)));
        rest = match tail.trim() {
            "" | "," => return Ok(format!("ALERTS{{{}}}", matchers.join(","))),
            more => more.strip_prefix(',').ok_or(EXPECTED)?,
        };
    }
}

/// Parses the label value at the start of `text`, quoted or not. Also returns the rest of the text.
fn label_value(text: &str) -> Option<(String, &str)> {
    if text.starts_with('"') {
        let mut strings = serde_json::Deserializer::from_str(text).into_iter::<String>();
        let value = strings.next()?.ok()?;
        return Some((value, text.get(strings.byte_offset()..)?));
    }
    if let Some(quoted) = text.strip_prefix('\'') {
        return quoted
            .split_once('\'')
            .map(|(value, tail)| (value.to_owned(), tail));
    }
    let (value, tail) = text.split_at(text.find(',').unwrap_or(text.len()));
    // Reject an unquoted value that looks mistyped: its matcher might match no alert, and so never block the rollout.
    let is_plain = !value.trim().is_empty() && !value.trim().contains(['=', '"', '{', '}', ' ']);
    is_plain.then(|| (value.trim().to_owned(), tail))
}

#[cfg(test)]
mod tests {
    use drydock_machinery::rollout::Gates;

    use super::*;

    #[test]
    fn matchers_are_read_with_and_without_quotes() {
        for (typed, matchers) in [
            ("severity=critical", r#"severity="critical""#),
            (
                r#"{severity="critical", team =~ "db|web",}"#,
                r#"severity="critical",team=~"db|web""#,
            ),
            (r#"a!='x,y',b!~Kube.*,c="\"}""#, r#"a!="x,y",b!~"Kube.*",c="\"}""#),
        ] {
            assert_eq!(
                alerts_query(typed),
                Ok(format!("ALERTS{{{OTHER_ALERTS},{matchers}}}"))
            );
        }
        for typed in [
            "",
            "{}",
            "critical",
            "=a",
            "a=",
            "a==b",
            "a=b c=d",
            r#"a="b"#,
            r#"a="b"} or up{c="d""#,
            "1a=b",
        ] {
            assert!(alerts_query(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn an_object_gate_names_its_objects() {
        let selector = json!({"matchExpressions": [{"key": "tier", "operator": "In", "values": ["a", "b"]}]});
        for (source, objects) in [
            ("v1/nodes", json!({"apiVersion": "v1", "resource": "nodes"})),
            (
                "apps/v1/statefulsets/db -n shop",
                json!({"apiVersion": "apps/v1", "resource": "statefulsets", "namespace": "shop", "name": "db"}),
            ),
            (
                "ceph.rook.io/v1/cephclusters -l tier in (a, b)",
                json!({"apiVersion": "ceph.rook.io/v1", "resource": "cephclusters", "labelSelector": selector}),
            ),
        ] {
            let gate = on_objects(&format!("g={source}: object.a ? true : false")).unwrap();
            assert_eq!(json!(gate.objects), objects);
            assert_eq!(gate.expression, "object.a ? true : false");
        }
        for typed in [
            "v1/nodes: true",
            "g=nodes: true",
            "g=v1/nodes",
            "g=v1/pods -x a: true",
        ] {
            assert!(on_objects(typed).is_err(), "{typed}");
        }
    }

    #[test]
    fn a_freeze_ends_only_without_the_key_or_with_false() {
        let gates = Gates::compile(&[freeze("ops/freeze").unwrap()]).unwrap();
        for (object, is_open) in [
            (json!({}), true),
            (json!({"data": {"note": "x"}}), true),
            (json!({"data": {"frozen": "false"}}), true),
            (json!({"data": {"frozen": "true"}}), false),
            (json!({"data": {"frozen": "yes"}}), false),
        ] {
            assert_eq!(gates.check_object("freeze", &object).is_ok(), is_open, "{object}");
        }
    }
}
