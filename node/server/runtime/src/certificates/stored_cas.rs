//! The CAs of the API's certificates as the cluster stores them, and the steps that replace one.
//!
//! ```text
//!            stage              switch               finish
//! one CA  ---------->  staged  --------->  switched  ------->  one CA
//!         <----------          <---------
//!             undo                undo
//! ```
//!
//! Both CAs are published in the two middle stages, so a client that has fetched them accepts every
//! node, whether or not that node has followed the switch yet.

use conclave_barrier::Transaction;
use conclave_core::Error;
use conclave_core::internal::{api_ca, cluster_secrets};
use conclave_routes::problems::{Finding, Kind, Remedy};
use conclave_routes::tls_ca::{Replacement, Stage};
use prost::Message as _;

use crate::errors::internal;
use crate::tls::ApiCa;
use crate::tls::internal::{Overlap, cross_sign};

pub(super) struct StoredCas {
    /// The CA that issues.
    pub(super) current: ApiCa,
    /// The new CA before the switch, and the old one after it.
    other: Option<ApiCa>,
    record: api_ca::Replacement,
}

impl StoredCas {
    pub(super) fn new(current: ApiCa) -> Self {
        Self { current, other: None, record: api_ca::Replacement::default() }
    }

    /// `None` if the cluster has no CA.
    pub(super) fn load(tx: &mut Transaction) -> Result<Option<Self>, Error> {
        let mut read = |name| {
            let stored = cluster_secrets::get(tx, name)?.filter(|bytes| !bytes.is_empty());
            stored.map(ApiCa::from_stored).transpose().map_err(internal)
        };
        let Some(current) = read(api_ca::CURRENT)? else { return Ok(None) };
        let other = read(api_ca::OTHER)?;
        let record = cluster_secrets::get(tx, api_ca::REPLACEMENT)?.unwrap_or_default();
        let record = api_ca::Replacement::decode(&record[..]).map_err(internal)?;
        Ok(Some(Self { current, other, record }))
    }

    pub(super) fn store(&self, tx: &mut Transaction) -> Result<(), Error> {
        cluster_secrets::put(tx, api_ca::CURRENT, self.current.stored())?;
        let other = self.other.as_ref().map_or(&[][..], |ca| ca.stored());
        cluster_secrets::put(tx, api_ca::OTHER, other)?;
        cluster_secrets::put(tx, api_ca::REPLACEMENT, &self.record.encode_to_vec())
    }

    pub(super) fn stage(&self) -> Stage {
        match &self.other {
            None => Stage::None,
            Some(_) if self.record.cross_signed.is_empty() => Stage::Staged,
            Some(_) => Stage::Switched,
        }
    }

    /// Publishes `new` beside the current CA.
    pub(super) fn add(&mut self, new: ApiCa) -> Result<(), Error> {
        self.require(Stage::None)?;
        self.other = Some(new);
        Ok(())
    }

    /// Makes the staged CA issue, unless one of `hosts` would lose its certificate.
    pub(super) fn switch(&mut self, hosts: &[String]) -> Result<(), Error> {
        self.require(Stage::Staged)?;
        let new = self.other.as_mut().expect("a CA is staged");
        let is_lost = |host: &&String| {
            self.current.certificate().permits(host) && !new.certificate().permits(host)
        };
        if let Some(host) = hosts.iter().find(is_lost) {
            return Err(Error::invalid(format!(
                "the staged CA may not issue for {host}; run `conclave operator ca undo`, and \
                 stage another"
            )));
        }
        self.record.cross_signed = cross_sign(&self.current, new).map_err(internal)?;
        std::mem::swap(&mut self.current, new);
        Ok(())
    }

    /// Erases the old CA after the switch.
    pub(super) fn finish(&mut self) -> Result<(), Error> {
        self.require(Stage::Switched)?;
        self.retire_other();
        Ok(())
    }

    /// Makes the old CA issue again after the switch, and erases the new CA before it.
    pub(super) fn undo(&mut self) -> Result<(), Error> {
        match &mut self.other {
            None => return self.require(Stage::Staged),
            Some(_) if self.record.cross_signed.is_empty() => self.retire_other(),
            Some(old) => {
                std::mem::swap(&mut self.current, old);
                self.record.cross_signed.clear();
            }
        }
        Ok(())
    }

    /// Erases both CAs at once, because a thief of one key has the other too.
    pub(super) fn replace_now(&mut self, new: ApiCa) {
        self.retire_other();
        self.other = Some(std::mem::replace(&mut self.current, new));
        self.retire_other();
    }

    pub(super) fn overlap(&self) -> Overlap {
        let both = self.other.iter().flat_map(|other| [&self.current, other]);
        let certificates = both.map(|ca| ca.certificate().pem.clone()).collect();
        Overlap { certificates, cross_signed: self.record.cross_signed.clone() }
    }

    /// The fingerprints of the latest CAs that were erased.
    pub(super) fn retired(&self) -> &[String] {
        &self.record.retired
    }

    pub(super) fn describe(&self) -> Replacement {
        let (current, other) = (self.current.certificate(), self.other.as_ref());
        let other = other.map(ApiCa::certificate);
        Replacement {
            stage: self.stage(),
            ca_fingerprint: current.fingerprint.clone(),
            other_ca_fingerprint: other.map(|it| it.fingerprint.clone()).unwrap_or_default(),
            ca_bundle: current.pem.clone() + other.map_or("", |it| &it.pem),
        }
    }

    /// Reports a replacement that is in progress, with its next step.
    pub(super) fn finding(&self) -> Option<Finding> {
        let (subject, detail, remedy) = match self.stage() {
            Stage::Staged => ("staged", "a new CA is published, but not in use", Remedy::SwitchCa),
            Stage::Switched => {
                ("switched", "the old CA is still published", Remedy::FinishCaReplacement)
            }
            Stage::None | Stage::Unknown => return None,
        };
        Some(Finding::new(Kind::CaReplacementUnfinished, subject, detail, remedy))
    }

    fn retire_other(&mut self) {
        let retired = &mut self.record.retired;
        retired.extend(self.other.take().map(|ca| ca.certificate().fingerprint.clone()));
        retired.drain(..retired.len().saturating_sub(RETIRED_MAX));
        self.record.cross_signed.clear();
    }

    fn require(&self, wanted: Stage) -> Result<(), Error> {
        let (state, next) = match self.stage() {
            stage if stage == wanted => return Ok(()),
            Stage::Staged => ("a new CA is staged, and does not issue yet", "switch"),
            Stage::Switched => ("the new CA already issues", "finish"),
            Stage::None | Stage::Unknown => ("the CA is not being replaced", "stage"),
        };
        Err(Error::invalid(format!("{state}; the next step is `conclave operator ca {next}`")))
    }
}

const RETIRED_MAX: usize = 16;
