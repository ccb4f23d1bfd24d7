//! Issuing with a CA key on SoftHSM, beside the rate at which SoftHSM alone signs.

use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use conclave_testkit::{Api, SoftHsm};
use cryptoki::context::{CInitializeArgs, CInitializeFlags, Pkcs11};
use cryptoki::mechanism::Mechanism;
use cryptoki::object::{Attribute, ObjectClass};
use cryptoki::session::UserType;
use serde_json::json;

use crate::cluster::{Cluster, Tuning};
use crate::load::Measurement;
use crate::rounds::{Goal, Rounds, Schedule};
use crate::runtime::now;
use crate::{pki, programs};

/// `conclave-benches hsm`
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    schedule: Schedule,
    /// Concurrent clients.
    #[arg(long, default_value_t = 64, value_parser = crate::rounds::positive)]
    clients: usize,
    /// The CA keys to measure: `p256`, or `rsa` and a size.
    #[arg(long, value_delimiter = ',', default_value = "rsa4096,rsa3072,rsa2048,p256")]
    keys: Vec<String>,
    /// Only sign with this key, and print the rate. SoftHSM reads its configuration's path from the
    /// environment, so a child process does that.
    #[arg(long, hide = true)]
    alone: Option<String>,
}

pub(crate) async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let Arguments { schedule, clients, keys, alone } = arguments;
    if let Some(key) = alone {
        println!("{}", signatures_per_second(&key, schedule.duration())?);
        return Ok(());
    }
    let directory = tempfile::tempdir()?;
    let token = SoftHsm::create(directory.path());
    let environment = json!({"SOFTHSM2_CONF": token.config_file()});
    let library = json!({"name": "softhsm", "library": SoftHsm::LIBRARY, "env": environment});
    let patch = json!({"kms_library": {"pkcs11": library}});
    let cluster = Cluster::start_configured(&programs::conclaved()?, Tuning::default(), patch)?;
    pki::prepare(&cluster.leader().api);
    let (mut rounds, target) = (Rounds::new(&schedule), cluster.target()?);
    for key in &keys {
        make_default_issuer(&cluster.leader().api, &token, key)?;
        let (prefix, paths) = (format!("{key}: "), [None, Some(pki::UNSTORED), Some(pki::STORED)]);
        let system = (prefix.as_str(), target.with_current_leader()?);
        let series = rounds.alternate(&paths, async |path| match path {
            Some(path) => pki::measure(&system, path, clients, &schedule).await,
            None => measure_alone(&token, key, schedule.duration()),
        });
        let series = series.await?;
        for (issuing, path) in series.iter().zip(paths).skip(1) {
            let what = format!("{prefix}{}, to the device alone", path.unwrap_or_default());
            rounds.add_ratio(&what, clients, issuing.rate_ratio_to(&series[0]), Goal::AtLeast(0.8));
        }
    }
    cluster.stop()?;
    rounds.finish()
}

fn make_default_issuer(api: &Api, token: &SoftHsm, key: &str) -> anyhow::Result<()> {
    let mut fields = token.key_fields(key);
    (fields["allow_generate_key"], fields["any_mount"]) = (true.into(), true.into());
    if let Some(bits) = key.strip_prefix("rsa") {
        (fields["mechanism"], fields["key_bits"]) = ("0x0001".into(), bits.into());
    } else {
        anyhow::ensure!(key == "p256", "--keys takes p256, or rsa and a size, not {key:?}");
        (fields["mechanism"], fields["curve"]) = ("0x1041".into(), "P256".into());
    }
    api.post(&format!("sys/managed-keys/pkcs11/{key}"), fields);
    let root = json!({"managed_key_name": key, "common_name": key, "issuer_name": key});
    api.post("pki/root/generate/kms", root);
    api.post("pki/config/issuers", json!({"default": key}));
    Ok(())
}

fn measure_alone(token: &SoftHsm, key: &str, duration: Duration) -> anyhow::Result<Measurement> {
    let mut child = Command::new(std::env::current_exe()?);
    child.args(["hsm", "--alone", key, "--seconds", &duration.as_secs_f64().to_string()]);
    let rate = conclave_testkit::run(child.env("SOFTHSM2_CONF", token.config_file()));
    let per_second = rate.lines().last().unwrap_or_default().parse()?;
    let (operation, clients) = (format!("{key}: the device alone"), threads());
    Ok(Measurement { operation, clients, per_second, ..Measurement::default() })
}

/// Signs digests on every core, each with a session of its own.
fn signatures_per_second(key: &str, duration: Duration) -> anyhow::Result<f64> {
    let library = Pkcs11::new(SoftHsm::LIBRARY)?;
    library.initialize(CInitializeArgs::new(CInitializeFlags::OS_LOCKING_OK))?;
    let slot = *library.get_slots_with_initialized_token()?.first().context("no token")?;
    let login = library.open_ro_session(slot)?;
    login.login(UserType::User, Some(&SoftHsm::PIN.into()))?;
    let template = [Attribute::Class(ObjectClass::PRIVATE_KEY), Attribute::Label(key.into())];
    let handle = *login.find_objects(&template)?.first().context("no key")?;
    let started = now();
    let sign = || {
        let mechanism = if key == "p256" { Mechanism::Ecdsa } else { Mechanism::RsaPkcs };
        let (session, mut count) = (library.open_ro_session(slot)?, 0_u32);
        while started.elapsed() < duration {
            session.sign(&mechanism, handle, &[1; 32])?;
            count += 1;
        }
        anyhow::Ok(count)
    };
    let count = std::thread::scope(|scope| {
        let signers = Vec::from_iter((0..threads()).map(|_| scope.spawn(sign)));
        signers.into_iter().map(|it| it.join().expect("no panic")).sum::<anyhow::Result<u32>>()
    });
    Ok(f64::from(count?) / started.elapsed().as_secs_f64())
}

fn threads() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
