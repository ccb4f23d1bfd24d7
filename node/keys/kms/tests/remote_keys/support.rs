//! Opens devices as the registry does, and checks what every key must do.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use bytes::Bytes;
use conclave_base::{EngineError, Network, Offline, TlsOptions};
use conclave_fakes::{KeyServices, Request};
use conclave_kms::internal::KeyDevices;
use conclave_signer::internal::{Data, Device, DeviceSettings, Devices, Link, ManagedKey, Usage};
use conclave_x509::{Algorithm, Hash, KeyType, PublicKey};
use futures::future::{BoxFuture, FutureExt, ready};
use serde_json::{Value, json};

pub(crate) const URL: &str = "http://127.0.0.1:1";

/// A network that opens no socket: every request goes to the fake services.
#[derive(Default)]
pub(crate) struct Services(Mutex<KeyServices>);

impl Services {
    pub(crate) fn state(&self) -> MutexGuard<'_, KeyServices> {
        self.0.lock().unwrap()
    }

    /// The number of requests whose entry in the log contains `part`.
    pub(crate) fn count(&self, part: &str) -> usize {
        self.state().log.iter().filter(|entry| entry.contains(part)).count()
    }

    /// A tenant's device with working credentials, and `changes` to its fields.
    pub(crate) fn device(self: &Arc<Self>, kind: &str, changes: Value) -> Arc<dyn Device> {
        open(self.clone(), "sales/", kind, &[&fields(kind), &changes]).unwrap()
    }
}

impl Network for Services {
    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, Result<Vec<std::net::SocketAddr>, EngineError>> {
        Offline.resolve(host, port)
    }

    fn http<'a>(
        &'a self,
        request: http::Request<Bytes>,
        _: &'a TlsOptions,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, EngineError>> {
        let headers = request.headers().iter();
        let headers = headers.map(|(name, value)| (name.as_str(), value.to_str().unwrap()));
        let uri = request.uri().to_string();
        let request = Request::new(request.method().as_str(), &uri, headers, request.body());
        let (status, json) = self.state().respond(&request);
        let response = http::Response::builder().status(status);
        ready(Ok(response.body(request.response(json).1.into()).unwrap())).boxed()
    }
}

/// The fields with which a key of this type reaches the fake services.
pub(crate) fn fields(kind: &str) -> Value {
    static KEY_FILE: LazyLock<String> = LazyLock::new(|| KeyServices::key_file(URL));
    let secret = KeyServices::SECRET;
    match kind {
        "awskms" => json!({"endpoint": URL, "access_key": "AKIA", "secret_key": secret}),
        "gcpckms" => json!({
            "endpoint": URL, "credentials": *KEY_FILE,
            "project": "app", "key_ring": "ring", "crypto_key": "ca",
        }),
        "azurekeyvault" => json!({
            "endpoint": URL, "key_name": "ca",
            "tenant_id": "tenant", "client_id": "app", "client_secret": secret,
        }),
        _ => json!({"address": URL, "token": secret, "key_name": "ca"}),
    }
}

/// Opens the key `ca`. Each of `layers` overrides the earlier ones, and `null` removes a field.
pub(crate) fn open(
    network: Arc<dyn Network>,
    namespace_path: &str,
    kind: &str,
    layers: &[&Value],
) -> Result<Arc<dyn Device>, String> {
    open_with(&KeyDevices::new([]), network, namespace_path, kind, layers)
}

/// Like [`open`], on a node that may have opened the key before.
pub(crate) fn open_with(
    devices: &KeyDevices,
    network: Arc<dyn Network>,
    namespace_path: &str,
    kind: &str,
    layers: &[&Value],
) -> Result<Arc<dyn Device>, String> {
    let all = BTreeMap::from_iter(layers.iter().flat_map(|layer| layer.as_object().unwrap()));
    let set =
        all.into_iter().filter_map(|(name, it)| Some((name.clone(), it.as_str()?.to_owned())));
    let (fields, ports) = (&set.collect(), conclave_system::ports());
    let (name, namespace_id) = ("ca", [7; 16]);
    let settings =
        DeviceSettings { kind, name, fields, namespace_id, namespace_path, network, ports };
    devices.open(&settings)
}

/// A pinned key.
pub(crate) struct Pinned {
    pub(crate) key: ManagedKey,
    pub(crate) public_key: Option<PublicKey>,
}

/// Generates the key, which must not exist yet, and pins it.
pub(crate) async fn generate(device: Arc<dyn Device>) -> Pinned {
    assert_eq!(device.find("").await, Ok(None));
    let generated = device.generate().await.unwrap();
    let pinned = adopt(device).await;
    assert_eq!(pinned.public_key, generated.public_key);
    pinned
}

pub(crate) async fn adopt(device: Arc<dyn Device>) -> Pinned {
    let link = Link::new("ca", device, conclave_system::ports());
    let found = link.find("").await.unwrap().unwrap();
    let binding = ManagedKey::pin("ca", "id", &found, &link).await.unwrap();
    let public_key = found.public_key.clone();
    Pinned { key: ManagedKey::new(binding, found, Usage::ALL.into(), link.into()), public_key }
}

impl Pinned {
    pub(crate) fn key_type(&self) -> Option<KeyType> {
        self.public_key.as_ref().and_then(PublicKey::key_type)
    }

    /// The algorithms that every service has for this key.
    pub(crate) fn algorithms(&self) -> Vec<Algorithm> {
        match (self.key.only_algorithm(), self.key_type().unwrap()) {
            (Some(only), _) => vec![only],
            (None, KeyType::Rsa(_)) => [Hash::Sha256, Hash::Sha384, Hash::Sha512]
                .into_iter()
                .flat_map(|hash| [Algorithm::Rsa(hash), Algorithm::RsaPss(hash)])
                .collect(),
            (None, key_type) => vec![key_type.algorithm()],
        }
    }

    /// Signs a short message, and except with Ed25519 a long one and a digest.
    pub(crate) async fn check_signatures(&self) {
        let public_key = self.public_key.as_ref().unwrap();
        for algorithm in self.algorithms() {
            let (short, long) = (&[1; 4096][..], &[2; 4097][..]);
            let digest = algorithm.hash().map(|hash| hash.digest(long));
            let mut cases = vec![(short, Data::Message(short))];
            if let Some(digest) = &digest {
                cases.extend([(long, Data::Message(long)), (long, Data::Digest(digest))]);
            }
            for (message, data) in cases {
                let signature = self.key.sign(algorithm, data).await.unwrap();
                assert!(public_key.verify(algorithm, message, &signature), "{algorithm}");
            }
        }
    }

    pub(crate) async fn check_encryption(&self) {
        let (key, data) = (&self.key, if self.public_key.is_none() { &b"row 1"[..] } else { &[] });
        let mut ciphertext = key.encrypt(b"plaintext", data).await.unwrap();
        assert_eq!(*key.decrypt(&ciphertext, data).await.unwrap().unwrap(), b"plaintext");
        if self.public_key.is_none() {
            assert_eq!(key.decrypt(&ciphertext, b"row 2").await.unwrap(), None);
            assert_eq!(key.decrypt(&ciphertext, b"").await.unwrap(), None);
        } else {
            assert!(key.encrypt(b"plaintext", b"row 1").await.is_err());
            assert!(key.encrypt(&[0; 191], b"").await.unwrap_err().message.contains("190 bytes"));
        }
        *ciphertext.last_mut().unwrap() ^= 1;
        for invalid in [&ciphertext[..], &[], &[0; 7000]] {
            assert_eq!(key.decrypt(invalid, data).await.unwrap(), None);
        }
        assert!(!key.is_unavailable());
    }
}

/// For each type of device, the fields of a P-256 key.
pub(crate) fn signing_keys() -> [(&'static str, Value); 4] {
    [
        ("awskms", json!({"key_type": "ECDSA", "curve": "P256", "key_bits": "2048"})),
        ("gcpckms", json!({"algorithm": "ec_sign_p256_sha256"})),
        ("azurekeyvault", json!({"key_type": "EC-HSM"})),
        ("transit", json!({"key_type": "ecdsa-p256"})),
    ]
}

/// For each type of device, the fields of a symmetric key.
pub(crate) fn symmetric_keys() -> [(&'static str, Value); 4] {
    [
        ("awskms", json!({"key_type": "AES"})),
        ("gcpckms", json!({"algorithm": "google_symmetric_encryption"})),
        ("azurekeyvault", json!({"key_type": "oct-HSM", "resource": "managedhsm.azure.net"})),
        ("transit", json!({"key_type": "aes256-gcm96"})),
    ]
}
