//! Deprecated names of this crate's public items.
#![expect(deprecated, reason = "the aliases refer to each other")]

use bytes::Bytes;
use zeroize::Zeroizing;

use crate::ledger::LedgerView;
use crate::{
    Barrier, BarrierError, EnvelopeError, EnvelopeId, NameScope, Names, Path, PathKeyRotation,
    PeerCipher, Route, ScanCursor, Transaction,
};

// A re-export, because variants cannot be imported through a type alias.
#[doc(hidden)]
pub use crate::RotationStart as Beginning;

#[deprecated = "use `PeerCipher`"]
#[doc(hidden)]
pub type PeerSealer = PeerCipher;
#[deprecated = "use `PathKeyRotation`"]
#[doc(hidden)]
pub type Respelling = PathKeyRotation;
#[deprecated = "use `ScanCursor`"]
#[doc(hidden)]
pub type SurveyMark = ScanCursor;

#[doc(hidden)]
impl Barrier {
    #[deprecated = "use `refresh_keys`"]
    pub fn follow(&self, view: &dyn LedgerView) -> Result<(), BarrierError> {
        self.refresh_keys(view)
    }

    #[deprecated = "use `peer_cipher`"]
    pub fn peer_sealer(&self) -> &PeerSealer {
        self.peer_cipher()
    }

    #[deprecated = "use `begin_path_key_rotation`"]
    pub async fn begin_respelling(&self, scope: NameScope) -> Result<Beginning, BarrierError> {
        self.begin_path_key_rotation(scope).await
    }

    #[deprecated = "use `danger_end_path_key_rotation`"]
    pub async fn danger_end_respelling(&self, rotation: Respelling) -> Result<bool, BarrierError> {
        self.danger_end_path_key_rotation(rotation).await
    }
}

#[doc(hidden)]
impl Transaction {
    #[deprecated = "use `path_key_rotation`"]
    pub fn respelling(&self) -> Result<Option<Respelling>, BarrierError> {
        self.path_key_rotation()
    }

    #[deprecated = "use `reencrypt_paths`"]
    pub fn respell(&mut self, directory: &Path, limit: usize) -> Result<usize, BarrierError> {
        self.reencrypt_paths(directory, limit)
    }

    #[deprecated = "use `scan`"]
    pub fn survey(&self, directory: &Path, limit: usize) -> Result<Names, BarrierError> {
        self.scan(directory, limit)
    }

    #[deprecated = "use `scan_page`"]
    pub fn survey_piece(
        &self,
        directory: &Path,
        cursor: Option<&SurveyMark>,
        limit: usize,
    ) -> Result<(Vec<String>, Option<SurveyMark>), BarrierError> {
        self.scan_page(directory, cursor, limit)
    }

    #[deprecated = "use `decrypt_event`"]
    pub fn open_event(&self, event: &[u8]) -> Result<Bytes, BarrierError> {
        self.decrypt_event(event)
    }
}

#[doc(hidden)]
impl PeerCipher {
    #[deprecated = "use `encrypt_request`"]
    pub fn seal_request(
        &self,
        route: Route,
        plaintext: &[u8],
    ) -> Result<(Bytes, EnvelopeId), EnvelopeError> {
        self.encrypt_request(route, plaintext)
    }

    #[deprecated = "use `decrypt_request`"]
    pub fn open_request(
        &self,
        route: Route,
        envelope: &[u8],
    ) -> Result<(Zeroizing<Vec<u8>>, EnvelopeId), EnvelopeError> {
        self.decrypt_request(route, envelope)
    }

    #[deprecated = "use `encrypt_reply`"]
    pub fn seal_reply(
        &self,
        route: Route,
        request: EnvelopeId,
        plaintext: &[u8],
    ) -> Result<Bytes, EnvelopeError> {
        self.encrypt_reply(route, request, plaintext)
    }

    #[deprecated = "use `decrypt_reply`"]
    pub fn open_reply(
        &self,
        route: Route,
        request: EnvelopeId,
        envelope: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>, EnvelopeError> {
        self.decrypt_reply(route, request, envelope)
    }
}
