//! The process's login to its token, and the sessions that calls share.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::sync::{Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use conclave_signer::internal::Fault;
use cryptoki::context::Pkcs11;
use cryptoki::error::Error;
use cryptoki::session::Session;
use cryptoki::slot::Slot;

use super::deadline::{CONNECTION_TIME_MAX, Deadline};
use crate::pkcs11::lock;
use crate::pkcs11::messages::TokenSetup;
use crate::pkcs11::token::{self, describe};

pub(super) struct Connection {
    setup: TokenSetup,
    /// Calls share it. Initializing and finalizing the library exclude every call.
    state: RwLock<State>,
}

#[derive(Default)]
struct State {
    library: Option<Pkcs11>,
    login: Option<Login>,
    /// The number of attempts to log in.
    attempts: u64,
    /// Why the last one failed.
    fault: Option<Fault>,
}

/// A token that is logged in.
pub(super) struct Login {
    /// Object handles are valid only for the login with the same number.
    pub(super) number: u64,
    library: Pkcs11,
    slot: Slot,
    read_write: bool,
    /// The login ends with the last session, so this one stays open.
    _anchor: Mutex<Session>,
    idle: Mutex<Vec<Session>>,
}

impl Connection {
    pub(super) fn new(setup: TokenSetup) -> Self {
        Self { setup, state: RwLock::default() }
    }

    /// Runs `work` while logged in. Its flag says whether the login was made during this call.
    pub(super) fn with_login<T>(&self, work: impl FnOnce(&Login, bool) -> T) -> Result<T, Fault> {
        let (mut state, mut is_fresh) = (self.read(), false);
        if state.login.is_none() {
            let attempts = state.attempts;
            drop(state);
            let mut exclusive = self.write();
            // Calls that have waited for another's attempt share its outcome.
            let has_failed = exclusive.attempts > attempts && exclusive.fault.is_some();
            if exclusive.login.is_none() && !has_failed {
                self.connect(&mut exclusive);
            }
            (state, is_fresh) = (RwLockWriteGuard::downgrade(exclusive), true);
        }
        match (&state.login, &state.fault) {
            (Some(login), _) => Ok(work(login, is_fresh)),
            (None, fault) => Err(fault.clone().expect("an attempt has a login or a fault")),
        }
    }

    /// Ends the login with this number, if it is still the current one. The next call initializes
    /// the library again, which many need to notice a token that has returned.
    pub(super) fn reset(&self, number: u64) {
        let mut state = self.write();
        if state.login.as_ref().is_some_and(|login| login.number == number) {
            let _deadline = Deadline::after(CONNECTION_TIME_MAX);
            state.finalize();
        }
    }

    fn connect(&self, state: &mut State) {
        if state.fault == Some(Fault::WrongPin) {
            return;
        }
        let _deadline = Deadline::after(CONNECTION_TIME_MAX);
        state.attempts += 1;
        match self.log_in(state) {
            Ok(login) => (state.login, state.fault) = (Some(login), None),
            Err(fault) => {
                state.fault = Some(fault);
                state.finalize();
            }
        }
    }

    fn log_in(&self, state: &mut State) -> Result<Login, Fault> {
        let TokenSetup { library: path, slot, label, pin, read_write } = &self.setup;
        let library = match &state.library {
            Some(library) => library.clone(),
            None => state.library.insert(load(OsStr::from_bytes(path))?).clone(),
        };
        token::initialize(&library).map_err(unavailable)?;
        let slots = token::find_slots(&library, *slot, label.as_deref());
        let [slot] = slots.map_err(|cause| Fault::Unavailable(cause.replace('`', "'")))?[..] else {
            return Err(Fault::Unavailable("several tokens have this label; set 'slot'".into()));
        };
        // Each node makes one attempt with a wrong PIN, which together could lock the token.
        if library.get_token_info(slot).map_err(unavailable)?.user_pin_final_try() {
            return Err(Fault::Unavailable(FINAL_TRY.into()));
        }
        let session = token::open_session(&library, slot, *read_write).map_err(unavailable)?;
        if !token::log_in(&session, &pin.as_str().into()).map_err(unavailable)? {
            return Err(Fault::WrongPin);
        }
        let (number, read_write) = (state.attempts, *read_write);
        let (_anchor, idle) = (session.into(), Mutex::default());
        Ok(Login { number, library, slot, read_write, _anchor, idle })
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn finalize(&mut self) {
        self.login = None;
        drop(self.library.clone().map(Pkcs11::finalize));
    }
}

impl Login {
    /// Runs `work` in a session. After an error it is closed, since an operation may still be active.
    pub(super) fn with_session<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Session) -> Result<T, E>,
    ) -> Result<T, E> {
        let idle = lock(&self.idle).pop();
        let open = || token::open_session(&self.library, self.slot, self.read_write);
        let session = idle.map_or_else(open, Ok)?;
        let output = work(&session)?;
        let mut idle = lock(&self.idle);
        if idle.len() < IDLE_SESSIONS_MAX {
            idle.push(session);
        }
        Ok(output)
    }

    /// A session that can create keys.
    pub(super) fn open_writable(&self) -> Result<Session, Error> {
        self.library.open_rw_session(self.slot)
    }
}

fn load(path: &OsStr) -> Result<Pkcs11, Fault> {
    Pkcs11::new(path).map_err(|error| {
        // The dynamic linker's message names the missing file.
        let innermost =
            std::iter::successors(Some(&error as &dyn std::error::Error), |it| it.source());
        let cause = innermost.last().map(ToString::to_string).unwrap_or_default();
        Fault::Unavailable(format!("cannot load the PKCS#11 library: {cause}"))
    })
}

pub(super) fn unavailable(error: Error) -> Fault {
    Fault::Unavailable(describe(error))
}

const IDLE_SESSIONS_MAX: usize = 256;
const FINAL_TRY: &str = "one more wrong PIN would lock the token, so none is tried; log in to it \
    once with the vendor's tool";
