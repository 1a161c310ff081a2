//! Protobuf bodies of built-in kinds, as far as `kubectl create` sends them.
//!
//! The tables have the fields that its flags set, and the numbers and booleans that Go always writes. A Deployment or PDB
//! with another field is rejected rather than stored incomplete.

use drydock_apiserver::error::ApiError;
use drydock_apiserver::handlers::decode_protobuf;
use drydock_machinery::codec::protobuf::{Envelope, first_unknown_field};
use drydock_proto::protobuf::FieldKind::{Boolean, Int32, Int64, Message as Nested, Text};
use drydock_proto::protobuf::{Field, META_V1_LABEL_SELECTOR, META_V1_OBJECT_META, Message};
use serde_json::Value;

use crate::object::integer;

/// Its spec and status are set by the server.
pub(crate) fn namespace(body: &[u8]) -> Result<Value, ApiError> {
    decode(body, &NAMESPACE)
}

pub(crate) fn deployment(body: &[u8]) -> Result<Value, ApiError> {
    reject_unknown(body, &DEPLOYMENT)?;
    decode(body, &DEPLOYMENT)
}

pub(crate) fn budget(body: &[u8]) -> Result<Value, ApiError> {
    reject_unknown(body, &BUDGET)?;
    let mut budget = decode(body, &BUDGET)?;
    for pointer in ["/spec/minAvailable", "/spec/maxUnavailable"] {
        if let Some(amount) = budget.pointer_mut(pointer) {
            let number = integer(amount, "/intVal").unwrap_or(0);
            *amount = amount.get("strVal").cloned().unwrap_or_else(|| number.into());
        }
    }
    Ok(budget)
}

/// The 415 that says what cannot be read.
pub(crate) fn unsupported(what: &str) -> ApiError {
    ApiError::unsupported_body(format!(
        "standalone mode cannot read {what} from protobuf: send application/json, for example with \
         kubectl create ... --dry-run=client -o json | kubectl apply -f -"
    ))
}

/// Leaves malformed bodies to the decoder.
fn reject_unknown(body: &[u8], message: &Message) -> Result<(), ApiError> {
    match Envelope::parse(body).and_then(|envelope| first_unknown_field(envelope.raw, message)) {
        Ok(Some((name, number))) => Err(unsupported(&format!("field {number} of {name}"))),
        _ => Ok(()),
    }
}

fn decode(body: &[u8], message: &Message) -> Result<Value, ApiError> {
    let mut object = decode_protobuf(body, message)?;
    omit_empty(&mut object, message);
    Ok(object)
}

/// Drops the zero values that Go omits in JSON. `replicas` is a pointer, so its zero is meant.
fn omit_empty(value: &mut Value, message: &Message) {
    for item in value.as_array_mut().into_iter().flatten() {
        omit_empty(item, message);
    }
    let Some(object) = value.as_object_mut() else {
        return;
    };
    for field in message.fields {
        let Some(value) = object.get_mut(field.name) else {
            continue;
        };
        if let Nested(inner) = field.kind {
            omit_empty(value, inner);
        } else if field.name != "replicas"
            && (value.as_str() == Some("") || value.as_bool() == Some(false) || *value == 0)
        {
            object.remove(field.name);
        }
    }
}

static NAMESPACE: Message = Message {
    name: "Namespace",
    fields: &[Field::one(1, "metadata", Nested(&META_V1_OBJECT_META))],
};
static DEPLOYMENT: Message = Message {
    name: "Deployment",
    fields: &[
        Field::one(1, "metadata", Nested(&META_V1_OBJECT_META)),
        Field::one(2, "spec", Nested(&DEPLOYMENT_SPEC)),
        Field::one(3, "status", Nested(&DEPLOYMENT_STATUS)),
    ],
};
static DEPLOYMENT_SPEC: Message = Message {
    name: "DeploymentSpec",
    fields: &[
        Field::one(1, "replicas", Int32),
        Field::one(2, "selector", Nested(&META_V1_LABEL_SELECTOR)),
        Field::one(3, "template", Nested(&TEMPLATE)),
        Field::one(4, "strategy", Nested(&STRATEGY)),
        Field::one(5, "minReadySeconds", Int32),
        Field::one(7, "paused", Boolean),
    ],
};
static STRATEGY: Message = Message {
    name: "DeploymentStrategy",
    fields: &[Field::one(1, "type", Text)],
};
static DEPLOYMENT_STATUS: Message = Message {
    name: "DeploymentStatus",
    fields: &[
        Field::one(1, "observedGeneration", Int64),
        Field::one(2, "replicas", Int32),
        Field::one(3, "updatedReplicas", Int32),
        Field::one(4, "availableReplicas", Int32),
        Field::one(5, "unavailableReplicas", Int32),
        Field::one(7, "readyReplicas", Int32),
    ],
};
static TEMPLATE: Message = Message {
    name: "PodTemplateSpec",
    fields: &[
        Field::one(1, "metadata", Nested(&META_V1_OBJECT_META)),
        Field::one(2, "spec", Nested(&POD_SPEC)),
    ],
};
static POD_SPEC: Message = Message {
    name: "PodSpec",
    fields: &[
        Field::list(2, "containers", Nested(&CONTAINER)),
        Field::one(11, "hostNetwork", Boolean),
        Field::one(12, "hostPID", Boolean),
        Field::one(13, "hostIPC", Boolean),
    ],
};
static CONTAINER: Message = Message {
    name: "Container",
    fields: &[
        Field::one(1, "name", Text),
        Field::one(2, "image", Text),
        Field::list(3, "command", Text),
        Field::list(4, "args", Text),
        Field::list(6, "ports", Nested(&PORT)),
        Field::one(16, "stdin", Boolean),
        Field::one(17, "stdinOnce", Boolean),
        Field::one(18, "tty", Boolean),
    ],
};
static PORT: Message = Message {
    name: "ContainerPort",
    fields: &[
        Field::one(2, "hostPort", Int32),
        Field::one(3, "containerPort", Int32),
    ],
};
static BUDGET: Message = Message {
    name: "PodDisruptionBudget",
    fields: &[
        Field::one(1, "metadata", Nested(&META_V1_OBJECT_META)),
        Field::one(2, "spec", Nested(&BUDGET_SPEC)),
        Field::one(3, "status", Nested(&BUDGET_STATUS)),
    ],
};
static BUDGET_SPEC: Message = Message {
    name: "PodDisruptionBudgetSpec",
    fields: &[
        Field::one(1, "minAvailable", Nested(&INT_OR_STRING)),
        Field::one(2, "selector", Nested(&META_V1_LABEL_SELECTOR)),
        Field::one(3, "maxUnavailable", Nested(&INT_OR_STRING)),
    ],
};
static BUDGET_STATUS: Message = Message {
    name: "PodDisruptionBudgetStatus",
    fields: &[
        Field::one(1, "observedGeneration", Int64),
        Field::one(3, "disruptionsAllowed", Int32),
        Field::one(4, "currentHealthy", Int32),
        Field::one(5, "desiredHealthy", Int32),
        Field::one(6, "expectedPods", Int32),
    ],
};
static INT_OR_STRING: Message = Message {
    name: "IntOrString",
    fields: &[
        Field::one(1, "type", Int64),
        Field::one(2, "intVal", Int32),
        Field::one(3, "strVal", Text),
    ],
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_would_be_lost_is_rejected() {
        // A spec with replicas: 0, and one with revisionHistoryLimit: 0.
        let known = deployment(b"k8s\0\x12\x04\x12\x02\x08\0").unwrap();
        assert_eq!(known["spec"]["replicas"], 0);
        let error = deployment(b"k8s\0\x12\x04\x12\x02\x30\0").unwrap_err();
        assert!(error.to_string().contains("field 6 of DeploymentSpec"), "{error}");
        assert_eq!(deployment(b"k8s\0\x12\x04").unwrap_err().code(), 400);
    }
}
