//! The claim `managed_keys`, with a device in memory.

use std::sync::Arc;

use conclave_core::internal::set_key_devices;
use conclave_kernel::internal::bound_keys;
use conclave_mount::internal::Claim;
use conclave_mount::internal::managed_keys::{
    BoundKeys, Device, DeviceSettings, Devices, MemoryDevice,
};
use conclave_x509::KeyType;
use serde_json::json;

use super::claims::hook;
use super::site::Site;

/// The hook lists exactly the object that uses a managed key, at a path that reads it.
pub(super) fn check(site: &Site, claim: Claim<BoundKeys>) {
    let mut bodies = site.subject.routes().iter().flat_map(|route| route.bodies);
    let has_field = bodies.any(|body| body.kind_of(FIELD).is_some());
    assert_eq!(has_field, hook(claim).is_some(), "whether a route has the field {FIELD}");
    if !has_field {
        return;
    }
    let (path, mut body) = match site.subject.name().as_str() {
        "pki" => ("keys/generate/kms", json!({})),
        "ssh" => ("issuers/import/hsm", json!({})),
        "transit" => ("keys/hsm", json!({"type": "managed_key"})),
        _ => panic!("it needs a request in managed_keys.rs"),
    };
    let (bench, mount) = (&site.bench, site.record());
    let bound = || bound_keys(bench.kernel(), &mut bench.transaction(), &mount).unwrap();
    assert_eq!(bound(), []);
    set_key_devices(&bench.core, Arc::new(OneDevice(MemoryDevice::with_key(Some(KeyType::P256)))));
    site.system("sys/managed-keys/pkcs11/sample", &json!({"any_mount": true}));
    body[FIELD] = "sample".into();
    site.post(path, &body);
    let bound = bound();
    let [key] = &bound[..] else { panic!("the hook lists {bound:?}") };
    assert_eq!(key.binding.name, "sample");
    assert!(site.shown(&key.object).is_object(), "{} cannot be read", key.object);
}

struct OneDevice(Arc<MemoryDevice>);

impl Devices for OneDevice {
    fn open(&self, _: &DeviceSettings<'_>) -> Result<Arc<dyn Device>, String> {
        Ok(self.0.clone())
    }
}

const FIELD: &str = "managed_key_name";
