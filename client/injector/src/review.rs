//! The `AdmissionReview` protocol of `admission.k8s.io/v1`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::annotations::{Annotations, PREFIX};
use crate::server::read_pem;
use crate::{AgentDefaults, pod};

/// Parses a review, unless it has too many values. Each takes up to a hundred times its text's size.
pub(crate) fn parse(body: &[u8]) -> Option<Value> {
    let (mut values, mut in_string, mut bytes) = (0, false, body.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => in_string = !in_string,
            b'\\' => _ = bytes.next(),
            b',' | b'[' | b'{' if !in_string => values += 1,
            _ => {}
        }
    }
    (values <= VALUES_MAX).then(|| serde_json::from_slice(body).ok())?
}

/// The response to a review; `None` if it is not one.
pub(crate) fn respond(review: &Value, defaults: &AgentDefaults) -> Option<Value> {
    let uid = review["request"]["uid"].as_str()?;
    let mut response = admit(&review["request"]["object"], defaults).unwrap_or_else(
        |message| json!({ "allowed": false, "status": { "code": 400, "message": message } }),
    );
    response["uid"] = uid.into();
    Some(json!({
        "apiVersion": "admission.k8s.io/v1",
        "kind": "AdmissionReview",
        "response": response,
    }))
}

/// Tries the default annotations on a pod, so that a mistake shows at the start. Returns warnings.
pub(crate) fn check(defaults: &AgentDefaults) -> Result<Vec<String>, String> {
    let own = defaults.annotations.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let all = own.chain([("role", "role"), ("auth-config-token-path", "token")]);
    let all = Value::from_iter(all.map(|(name, value)| (format!("{PREFIX}{name}"), value)));
    let spec = json!({"containers": [{"securityContext": {"runAsUser": 1}}]});
    let pod = json!({"metadata": {"annotations": all}, "spec": spec});
    let mut annotations = Annotations::of(&pod, &defaults.annotations);
    pod::patch(&pod, &mut annotations, defaults, None)?;
    Ok(annotations.into_warnings())
}

fn admit(pod: &Value, defaults: &AgentDefaults) -> Result<Value, String> {
    let mut annotations = Annotations::of(pod, &defaults.annotations);
    let is_injected = annotations.text("agent-inject-status") == Some("injected");
    if is_injected || !annotations.is_true("agent-inject")? {
        return Ok(json!({ "allowed": true }));
    }
    // vault-k8s records the pod's namespace there. The agent gets it from Kubernetes.
    annotations.raw("agent-request-namespace");
    let ca = defaults.ca_file.as_deref().map(read_pem).transpose();
    let ca = ca.map_err(|error| error.to_string())?.or_else(|| defaults.ca_pem.clone());
    let patch = pod::patch(pod, &mut annotations, defaults, ca)?;
    Ok(json!({
        "allowed": true,
        "patchType": "JSONPatch",
        "patch": BASE64_STANDARD.encode(patch.to_string()),
        "warnings": annotations.into_warnings(),
    }))
}

const VALUES_MAX: usize = 50_000;
