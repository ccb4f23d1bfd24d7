//! A device in memory, for the tests of engines and of the registry.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use conclave_ports::Ports;
use conclave_x509::{Algorithm, KeyType, PrivateKey};
use futures::FutureExt;

use crate::device::{Call, Data, Device, DeviceKey, Fault, Plaintext};
use crate::link::Link;
use crate::managed_key::{ManagedKey, Usage};

/// Holds at most one key. It signs messages but no digests, and its ciphertexts are numbers of the
/// plaintexts that it remembers.
pub struct MemoryDevice {
    /// `None` for a symmetric key.
    key_type: Option<KeyType>,
    only_algorithm: Option<Algorithm>,
    state: Mutex<State>,
}

/// How a [`MemoryDevice`] responds.
#[derive(Debug, Clone, Default)]
pub enum Presence {
    /// It works.
    #[default]
    Present,
    /// Every call fails.
    Failing(Fault),
    /// No call ever ends.
    Hung,
}

#[derive(Default)]
struct State {
    presence: Presence,
    calls: usize,
    /// The number of keys that it has had.
    keys: usize,
    private_key: Option<PrivateKey>,
    /// The key's number, the plaintext and the associated data.
    encrypted: Vec<(usize, Vec<u8>, Vec<u8>)>,
}

impl MemoryDevice {
    /// A device without a key, which generates one of this type, or a symmetric one.
    pub fn empty(key_type: Option<KeyType>, only_algorithm: Option<Algorithm>) -> Arc<Self> {
        Arc::new(Self { key_type, only_algorithm, state: Mutex::default() })
    }

    /// A device with a key of this type, or a symmetric one.
    pub fn with_key(key_type: Option<KeyType>) -> Arc<Self> {
        let device = Self::empty(key_type, None);
        device.replace_key();
        device
    }

    /// Pins the device's key, as the registry would, with every usage.
    pub fn register(self: &Arc<Self>, name: &str, ports: &Ports) -> ManagedKey {
        let (link, key) =
            (Link::new(name, self.clone(), ports.clone()), self.describe(&self.state()));
        let id = format!("id-of-{name}");
        let binding = ManagedKey::pin(name, &id, &key, &link).now_or_never().and_then(Result::ok);
        let binding = binding.expect("the device is present");
        ManagedKey::new(binding, key, Usage::ALL.into(), link.into())
    }

    /// Generates a key, which replaces the present one.
    pub fn replace_key(&self) {
        self.make_key(&mut self.state());
    }

    /// The private key, as an operator who imported it into the device would have it.
    pub fn pkcs8(&self) -> Vec<u8> {
        let state = self.state();
        state.private_key.as_ref().and_then(|key| key.pkcs8().ok()).expect("it has one").to_vec()
    }

    /// Changes how the next calls end.
    pub fn set(&self, presence: Presence) {
        self.state().presence = presence;
    }

    /// The number of calls so far.
    pub fn calls(&self) -> usize {
        self.state().calls
    }

    fn make_key(&self, state: &mut State) {
        let generate = |key_type| PrivateKey::generate(key_type).expect("the type is supported");
        (state.keys, state.private_key) = (state.keys + 1, self.key_type.map(generate));
    }

    fn describe(&self, state: &State) -> DeviceKey {
        let public_key = state.private_key.as_ref().map(|key| key.public_key().clone());
        DeviceKey { public_key, version: String::new(), only_algorithm: self.only_algorithm }
    }

    fn call<'a, T: Send + 'a>(
        &'a self,
        work: impl FnOnce(&mut State) -> Result<T, Fault> + Send + 'a,
    ) -> Call<'a, T> {
        Box::pin(async move {
            self.state().calls += 1;
            let presence = self.state().presence.clone();
            match presence {
                Presence::Present => work(&mut self.state()),
                Presence::Failing(fault) => Err(fault),
                Presence::Hung => std::future::pending().await,
            }
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Device for MemoryDevice {
    fn find<'a>(&'a self, _version: &'a str) -> Call<'a, Option<DeviceKey>> {
        self.call(|state| Ok((state.keys > 0).then(|| self.describe(state))))
    }

    fn generate(&self) -> Call<'_, DeviceKey> {
        self.call(|state| {
            self.make_key(state);
            Ok(self.describe(state))
        })
    }

    fn sign<'a>(
        &'a self,
        _: &'a DeviceKey,
        algorithm: Algorithm,
        data: Data<'a>,
    ) -> Call<'a, Vec<u8>> {
        self.call(move |state| match (&state.private_key, data) {
            (Some(key), Data::Message(message)) => {
                key.sign(algorithm, message).map_err(|error| Fault::Unsupported(error.to_string()))
            }
            _ => Err(Fault::Unsupported("this device signs only messages".into())),
        })
    }

    fn encrypt<'a>(
        &'a self,
        _: &'a DeviceKey,
        plaintext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Vec<u8>> {
        self.call(|state| {
            state.encrypted.push((state.keys, plaintext.into(), associated_data.into()));
            Ok((state.encrypted.len() - 1).to_be_bytes().into())
        })
    }

    fn decrypt<'a>(
        &'a self,
        _: &'a DeviceKey,
        ciphertext: &'a [u8],
        associated_data: &'a [u8],
    ) -> Call<'a, Option<Plaintext>> {
        self.call(move |state| {
            let number = ciphertext.try_into().ok().map(usize::from_be_bytes);
            let known = number.and_then(|number| state.encrypted.get(number));
            let valid =
                known.filter(|(key, _, data)| *key == state.keys && data == associated_data);
            Ok(valid.map(|(_, plaintext, _)| plaintext.clone().into()))
        })
    }
}
