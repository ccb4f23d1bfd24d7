//! Logged-in sessions with a PKCS#11 token.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::error::{Error, RvError};
use cryptoki::session::{Session, UserType};
use cryptoki::slot::{Slot, TokenInfo};
use cryptoki::types::AuthPin;
use futures::channel::oneshot;

use crate::Settings;

/// Initialization and login are global to a library, so all seals use it in turn.
type Library = Arc<futures::lock::Mutex<Loaded>>;

struct Loaded {
    context: Pkcs11,
    /// The last session of each slot, which keeps it logged in. A login writes to the token's
    /// storage, and a crash at that moment can destroy a software token.
    sessions: BTreeMap<u64, Session>,
}

pub(super) struct Token {
    library: Library,
    slot: Option<u64>,
    label: Option<String>,
    pin: AuthPin,
    /// Tokens lock after a few wrong PINs, so a rejected PIN is never tried again.
    pin_rejected: AtomicBool,
    read_write: bool,
}

impl Token {
    pub(super) fn new(settings: &Settings<'_>) -> Result<Self, String> {
        let slot = settings
            .optional("slot", &[])
            .map(|text| parse_number(&text).ok_or("`slot` must be a number"));
        let (slot, label) = (slot.transpose()?, settings.optional("token_label", &[]));
        if slot.is_none() && label.is_none() {
            return Err("`slot` or `token_label` is missing".to_owned());
        }
        Ok(Self {
            slot,
            label,
            pin: settings.required("pin", &[])?.into(),
            pin_rejected: AtomicBool::new(false),
            read_write: ["generate_key", "force_rw_session"]
                .iter()
                .any(|key| settings.config.get(key) == "true"),
            library: load(&settings.required("lib", &[])?)?,
        })
    }

    /// Runs `work` on a thread of its own. A library that hangs blocks only that one thread.
    pub(super) async fn with_session<T: Send + 'static>(
        self: Arc<Self>,
        work: impl FnOnce(&Session) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let mut library = self.library.clone().lock_owned().await;
        let (sender, receiver) = oneshot::channel();
        let run = move || {
            let outcome = self.log_in(&library.context).and_then(|(slot, session)| {
                let outcome = work(&session);
                library.sessions.insert(slot.id(), session);
                outcome
            });
            if outcome.is_err() {
                // The next call initializes the library again, which reconnects to the device.
                library.sessions.clear();
                let _ = library.context.clone().finalize();
            }
            let _ = sender.send(outcome);
        };
        let thread = std::thread::Builder::new().name("pkcs11".to_owned()).spawn(run);
        thread.map_err(|error| format!("cannot start a thread: {error}"))?;
        receiver.await.map_err(|_| "the PKCS#11 call ended without a result")?
    }

    fn log_in(&self, library: &Pkcs11) -> Result<(Slot, Session), String> {
        if self.pin_rejected.load(Ordering::Relaxed) {
            return Err(PIN_REJECTED.to_owned());
        }
        initialize(library).map_err(describe)?;
        let slot = find_slots(library, self.slot, self.label.as_deref())?[0];
        let session = open_session(library, slot, self.read_write).map_err(describe)?;
        if !log_in(&session, &self.pin).map_err(describe)? {
            self.pin_rejected.store(true, Ordering::Relaxed);
            return Err(PIN_REJECTED.to_owned());
        }
        Ok((slot, session))
    }
}

pub(super) fn initialize(library: &Pkcs11) -> Result<(), Error> {
    match library.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK)) {
        Err(Error::Pkcs11(RvError::CryptokiAlreadyInitialized, _)) => Ok(()),
        outcome => outcome,
    }
}

/// The slots whose token matches; at least one.
pub(super) fn find_slots(
    library: &Pkcs11,
    id: Option<u64>,
    label: Option<&str>,
) -> Result<Vec<Slot>, String> {
    let matches = |slot: &Slot| {
        let has_label = |label| library.get_token_info(*slot).is_ok_and(|it| it.label() == label);
        id.is_none_or(|id| id == slot.id()) && label.is_none_or(has_label)
    };
    let slots = library.get_slots_with_token().map_err(describe)?;
    let matching = Vec::from_iter(slots.iter().copied().filter(matches));
    Some(matching).filter(|matching| !matching.is_empty()).ok_or_else(|| {
        let tokens = slots.iter().filter_map(|slot| {
            let info = library.get_token_info(*slot).ok().filter(TokenInfo::token_initialized)?;
            Some(format!("{:?} in slot {}", info.label(), slot.id()))
        });
        let tokens = Vec::from_iter(tokens.take(SLOTS_SHOWN_MAX)).join(", ");
        let tokens = if tokens.is_empty() { "none" } else { &tokens };
        format!("no token matches `slot` and `token_label`; the library has {tokens}")
    })
}

pub(super) fn open_session(
    library: &Pkcs11,
    slot: Slot,
    read_write: bool,
) -> Result<Session, Error> {
    if read_write {
        return library.open_rw_session(slot);
    }
    // AWS CloudHSM has no read-only sessions.
    library.open_ro_session(slot).or_else(|_| library.open_rw_session(slot))
}

/// Returns `false` if the token rejects the PIN.
pub(super) fn log_in(session: &Session, pin: &AuthPin) -> Result<bool, Error> {
    use RvError::{PinIncorrect, PinInvalid, PinLenRange, UserAlreadyLoggedIn};
    match session.login(UserType::User, Some(pin)) {
        Ok(()) | Err(Error::Pkcs11(UserAlreadyLoggedIn, _)) => Ok(true),
        Err(Error::Pkcs11(PinIncorrect | PinInvalid | PinLenRange, _)) => Ok(false),
        Err(error) => Err(error),
    }
}

fn load(name: &str) -> Result<Library, String> {
    static LOADED: Mutex<BTreeMap<PathBuf, Library>> = Mutex::new(BTreeMap::new());
    let path = std::fs::canonicalize(name).unwrap_or_else(|_| name.into());
    let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    let context = Pkcs11::new(name).map_err(|error| format!("cannot load `lib`: {error}"))?;
    let library = Loaded { context, sessions: BTreeMap::new() };
    Ok(loaded.entry(path).or_insert_with(|| Arc::new(library.into())).clone())
}

/// Decimal, or hexadecimal after `0x`.
pub(super) fn parse_number(text: &str) -> Option<u64> {
    match text.to_ascii_lowercase().strip_prefix("0x") {
        Some(digits) => u64::from_str_radix(digits, 16).ok(),
        None => text.parse().ok(),
    }
}

pub(super) fn describe(error: Error) -> String {
    match error {
        Error::Pkcs11(code, function) => format!("C_{function:?} returned {code:?}"),
        other => other.to_string(),
    }
}

const SLOTS_SHOWN_MAX: usize = 16;
const PIN_REJECTED: &str = "the token rejected the PIN; correct `pin` and restart the node";
