//! The `AdmissionReview` protocol of `admission.k8s.io/v1`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::annotations::Annotations;
use crate::{Defaults, pod};

/// The response to a review; `None` if it is not one.
pub(crate) fn respond(review: &Value, defaults: &Defaults) -> Option<Value> {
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

fn admit(pod: &Value, defaults: &Defaults) -> Result<Value, String> {
    let mut annotations = Annotations::of(pod);
    let is_injected = annotations.text("agent-inject-status") == Some("injected");
    if is_injected || annotations.flag("agent-inject")? != Some(true) {
        return Ok(json!({ "allowed": true }));
    }
    let patch = pod::patch(pod, &mut annotations, defaults)?;
    Ok(json!({
        "allowed": true,
        "patchType": "JSONPatch",
        "patch": BASE64_STANDARD.encode(patch.to_string()),
        "warnings": annotations.into_warnings(),
    }))
}
