//! The operations with one key, and the recovery from their errors.

use std::sync::Mutex;
use std::time::Duration;

use conclave_ports::Ports;
use conclave_signer::internal::Fault;
use cryptoki::context::Function;
use cryptoki::error::{Error, RvError};
use cryptoki::mechanism::aead::GcmParams;
use cryptoki::mechanism::eddsa::{EddsaParams, EddsaSignatureScheme};
use cryptoki::mechanism::rsa::{PkcsMgfType, PkcsPssParams};
use cryptoki::mechanism::{Mechanism, MechanismType};
use cryptoki::object::ObjectHandle;
use cryptoki::session::Session;

use super::connection::{Connection, Login, unavailable};
use super::deadline::{CALL_TIME_MAX, Deadline, GENERATION_TIME_MAX};
use super::objects;
use crate::pkcs11::messages::{Operation, Outcome, Request, Setup};
use crate::pkcs11::token::describe;
use crate::pkcs11::{is_outage, lock, nonce, oaep};

pub(super) struct Key {
    setup: Setup,
    connection: &'static Connection,
    ports: Ports,
    last_search: Mutex<Search>,
}

#[derive(Clone, Copy)]
enum Search {
    None,
    /// The number of the login, and the private or secret key.
    Found(u64, ObjectHandle),
    /// At this time, it was missing even after a new login.
    Missing(Duration),
}

/// Why an attempt has no output.
pub(super) enum Failure {
    /// The token shows no such key. Some libraries report a removed token in this way.
    Missing,
    /// The ciphertext is invalid.
    Rejected,
    /// The key or the request is unsuitable.
    Refused(Fault),
    /// The library may have lost the token, the login or the key's handle.
    Library(Error),
}

impl Key {
    pub(super) fn new(setup: Setup, connection: &'static Connection, ports: Ports) -> Self {
        Self { setup, connection, ports, last_search: Mutex::new(Search::None) }
    }

    /// Blocks. A failure that an old login may have caused is retried once with a new one.
    pub(super) fn serve(&self, request: &Request) -> Outcome {
        let is_search = request.operation() == Operation::Find;
        let attempt = || {
            let run =
                |login: &Login, is_fresh| (self.attempt(login, request), login.number, is_fresh);
            self.connection.with_login(run)
        };
        let (mut result, number, is_fresh) = attempt()?;
        let is_doubtful = match &result {
            // The node may generate a key that a search does not find, so that must be certain.
            Err(Failure::Missing) => is_search || !self.was_just_missing(),
            Err(Failure::Library(_)) => true,
            _ => false,
        };
        if is_doubtful && !is_fresh {
            self.connection.reset(number);
            (result, ..) = attempt()?;
        }
        match result {
            Ok(output) => Ok(Some(output)),
            Err(Failure::Rejected) => Ok(None),
            Err(Failure::Missing) => {
                if is_doubtful {
                    *lock(&self.last_search) = Search::Missing(self.ports.clock.monotonic());
                }
                if is_search { Ok(None) } else { Err(Fault::Unavailable(NO_KEY.into())) }
            }
            Err(Failure::Refused(fault)) => Err(fault),
            Err(Failure::Library(error)) => Err(unavailable(error)),
        }
    }

    /// Requests for a deleted key must not keep interrupting the token's other keys with logins.
    fn was_just_missing(&self) -> bool {
        let now = self.ports.clock.monotonic();
        matches!(*lock(&self.last_search), Search::Missing(time) if now < time + MISSING_TIME)
    }

    fn attempt(&self, login: &Login, request: &Request) -> Result<Vec<u8>, Failure> {
        let _deadline = Deadline::after(CALL_TIME_MAX);
        login.with_session(|session| {
            let (key, input) = (|| self.handle(login, session), &request.input[..]);
            let sign = |mechanism| Ok(session.sign(&mechanism, key()?, input)?);
            match request.operation() {
                Operation::Find => self.find(login, session),
                Operation::Generate => self.generate(login, session),
                Operation::SignPkcs1 => sign(Mechanism::RsaPkcs),
                Operation::SignPss => sign(pss(input.len())),
                Operation::SignEcdsa => sign(Mechanism::Ecdsa),
                Operation::SignEd25519 => {
                    sign(Mechanism::Eddsa(EddsaParams::new(EddsaSignatureScheme::Pure)))
                }
                Operation::EncryptGcm => self.encrypt_gcm(session, key()?, request),
                Operation::DecryptGcm => decrypt_gcm(session, key()?, request),
                Operation::DecryptOaep => self.decrypt_oaep(session, key()?, input),
            }
        })
    }

    fn handle(&self, login: &Login, session: &Session) -> Result<ObjectHandle, Failure> {
        let last_search = *lock(&self.last_search);
        match last_search {
            Search::Found(number, handle) if number == login.number => Ok(handle),
            _ => self.search(login, session).map_err(|failure| match failure {
                Failure::Refused(fault) => Failure::Refused(fault.of_pinned_key()),
                other => other,
            }),
        }
    }

    fn search(&self, login: &Login, session: &Session) -> Result<ObjectHandle, Failure> {
        let handle = objects::search(session, &self.setup)?;
        *lock(&self.last_search) = Search::Found(login.number, handle);
        Ok(handle)
    }

    fn find(&self, login: &Login, session: &Session) -> Result<Vec<u8>, Failure> {
        objects::inspect(session, self.search(login, session)?, self.setup.shape)
    }

    /// Searches first, because an earlier generation may have outlasted its caller.
    fn generate(&self, login: &Login, session: &Session) -> Result<Vec<u8>, Failure> {
        static GENERATING: Mutex<()> = Mutex::new(());
        let _exclusive = lock(&GENERATING);
        let _deadline = Deadline::after(GENERATION_TIME_MAX);
        match self.find(login, session) {
            Err(Failure::Missing) => {
                objects::generate(&login.open_writable()?, &self.setup, self.ports.random())?;
                self.find(login, session)
            }
            found => found,
        }
    }

    fn encrypt_gcm(
        &self,
        session: &Session,
        key: ObjectHandle,
        request: &Request,
    ) -> Result<Vec<u8>, Failure> {
        let Request { input, associated_data, .. } = request;
        let attempt = |nonce: &mut [u8]| session.encrypt(&gcm(nonce, associated_data)?, key, input);
        let bytes = input.len() + TAG_BYTES;
        let stored = nonce::encrypt_to(bytes, self.ports.random(), attempt, |it| !is_outage(it))?;
        let unusable = || Fault::Unavailable("the token returned no usable AES-GCM nonce".into());
        let stored = stored.ok_or_else(|| Failure::Refused(unusable()))?;
        Ok([&[(stored.len() - bytes) as u8], &stored[..]].concat())
    }

    fn decrypt_oaep(
        &self,
        session: &Session,
        key: ObjectHandle,
        ciphertext: &[u8],
    ) -> Result<Vec<u8>, Failure> {
        let mechanism = oaep(&format!("rsa-oaep-{}", self.setup.oaep_hash));
        let mechanism = mechanism.expect("the node validated the hash");
        session.decrypt(&mechanism, key, ciphertext).map_err(|error| match error {
            Error::Pkcs11(
                RvError::ArgumentsBad | RvError::MechanismParamInvalid,
                Function::DecryptInit,
            ) => {
                let cause = format!("the token refuses this 'rsa_oaep_hash': {}", describe(error));
                Failure::Refused(Fault::Unsupported(cause))
            }
            _ => decryption_failure(error),
        })
    }
}

fn decrypt_gcm(
    session: &Session,
    key: ObjectHandle,
    request: &Request,
) -> Result<Vec<u8>, Failure> {
    let [length @ 12..=16, rest @ ..] = &request.input[..] else { return Err(Failure::Rejected) };
    let parts = rest.split_at_checked((*length).into());
    let (nonce, encrypted) = parts.filter(|it| it.1.len() >= TAG_BYTES).ok_or(Failure::Rejected)?;
    let mut nonce = nonce.to_vec();
    let mechanism = gcm(&mut nonce, &request.associated_data)?;
    session.decrypt(&mechanism, key, encrypted).map_err(|error| match error {
        // The ciphertext chooses the length of the nonce.
        Error::Pkcs11(RvError::ArgumentsBad | RvError::MechanismParamInvalid, _) => {
            Failure::Rejected
        }
        _ => decryption_failure(error),
    })
}

/// Modules report a bad ciphertext with many codes. Treating them alike leaves no oracle.
fn decryption_failure(error: Error) -> Failure {
    use RvError::{KeyHandleInvalid, ObjectHandleInvalid, TokenNotPresent, UserNotLoggedIn};
    match error {
        Error::Pkcs11(
            KeyHandleInvalid | ObjectHandleInvalid | TokenNotPresent | UserNotLoggedIn,
            _,
        ) => Failure::Library(error),
        Error::Pkcs11(_, Function::Decrypt) if !is_outage(&error) => Failure::Rejected,
        _ => error.into(),
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            Error::Pkcs11(
                RvError::ActionProhibited
                | RvError::ArgumentsBad
                | RvError::AttributeTypeInvalid
                | RvError::AttributeValueInvalid
                | RvError::CurveNotSupported
                | RvError::DataInvalid
                | RvError::DataLenRange
                | RvError::DomainParamsInvalid
                | RvError::FunctionNotSupported
                | RvError::KeyFunctionNotPermitted
                | RvError::KeySizeRange
                | RvError::MechanismInvalid
                | RvError::MechanismParamInvalid
                | RvError::TemplateIncomplete
                | RvError::TemplateInconsistent
                | RvError::TokenWriteProtected,
                _,
            ) => Self::Refused(Fault::Unsupported(describe(error))),
            // The token is there, so a new login would only disturb other calls.
            Error::Pkcs11(RvError::SessionCount, _) => Self::Refused(Fault::Unavailable(
                "the token has no free session; lower 'max_parallel'".into(),
            )),
            _ => Self::Library(error),
        }
    }
}

fn gcm<'a>(nonce: &'a mut [u8], associated_data: &'a [u8]) -> Result<Mechanism<'a>, Error> {
    Ok(Mechanism::AesGcm(GcmParams::new(nonce, associated_data, 128.into())?))
}

fn pss(digest_bytes: usize) -> Mechanism<'static> {
    let (hash_alg, mgf, salt_bytes) = match digest_bytes {
        32 => (MechanismType::SHA256, PkcsMgfType::MGF1_SHA256, 32),
        48 => (MechanismType::SHA384, PkcsMgfType::MGF1_SHA384, 48),
        _ => (MechanismType::SHA512, PkcsMgfType::MGF1_SHA512, 64),
    };
    Mechanism::RsaPkcsPss(PkcsPssParams { hash_alg, mgf, s_len: salt_bytes.into() })
}

const MISSING_TIME: Duration = Duration::from_secs(5);
const TAG_BYTES: usize = 16;
const NO_KEY: &str = "the token does not have the key";
