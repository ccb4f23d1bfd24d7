//! The `AdmissionReview` protocol of `admission.k8s.io/v1`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use crate::annotations::Annotations;
use crate::{Defaults, pod};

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

const VALUES_MAX: usize = 50_000;
