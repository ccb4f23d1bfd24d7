//! Sprig's keys and certificates. Each rendering makes new ones.

use conclave_x509::{
    AltNames, Certificate, CertificateTemplate, KeyType, Name, PrivateKey, Serial, Signer,
    extension, oid, pem,
};
use data_encoding::BASE64;

use super::encoding::decode;
use super::{Args, Function, Outcome, Value, ok, random};

pub(super) const ALL: &[Function] = &[
    ("sprig_genPrivateKey", 1, |a| {
        let key_type = match a.text(0)? {
            "" | "rsa" => KeyType::Rsa(4096),
            "ecdsa" => KeyType::P256,
            "ed25519" => KeyType::Ed25519,
            _ => return Err("the type must be rsa, ecdsa or ed25519".into()),
        };
        ok(PrivateKey::generate(key_type).and_then(|key| key_pem(&key)).map_err(|_| FAILED)?)
    }),
    ("sprig_genCA", 2, |a| Request::authority(a)?.issue(None)),
    ("sprig_genCAWithKey", 3, |a| Request::authority(a)?.issue(Some(a.text(2)?))),
    ("sprig_genSelfSignedCert", 4, |a| Request::leaf(a)?.issue(None)),
    ("sprig_genSelfSignedCertWithKey", 5, |a| Request::leaf(a)?.issue(Some(a.text(4)?))),
    ("sprig_genSignedCert", 5, |a| Request::signed(a)?.issue(None)),
    ("sprig_genSignedCertWithKey", 6, |a| Request::signed(a)?.issue(Some(a.text(5)?))),
    ("sprig_buildCustomCert", 2, |a| {
        let [certificate, key] = [0, 1].map(|at| decode(&BASE64, a.bytes(at)?));
        let pair = pair(certificate?.into(), key?.into());
        parse_pair(&pair).map(|_| pair)
    }),
];

#[derive(Default)]
struct Request {
    common_name: String,
    names: AltNames,
    days: u64,
    is_authority: bool,
    issuer: Option<(Certificate, PrivateKey)>,
}

impl Request {
    /// `NAME DAYS`
    fn authority(args: Args) -> Result<Self, String> {
        let (common_name, days) = (args.text(0)?.to_owned(), args.count(1)? as u64);
        Ok(Self { common_name, days, is_authority: true, ..Self::default() })
    }

    /// `NAME IPS HOSTS DAYS`
    fn leaf(args: Args) -> Result<Self, String> {
        let ips: Result<_, _> = args.list(1)?.iter().map(|it| it.to_string().parse()).collect();
        let ips = ips.map_err(|_| "argument 2 must hold IP addresses")?;
        let dns = args.list(2)?.iter().map(Value::to_string).collect();
        let (common_name, days) = (args.text(0)?.to_owned(), args.count(3)? as u64);
        let names = AltNames { dns, ips, ..AltNames::default() };
        Ok(Self { common_name, names, days, ..Self::default() })
    }

    /// `NAME IPS HOSTS DAYS CA`
    fn signed(args: Args) -> Result<Self, String> {
        Ok(Self { issuer: Some(parse_pair(args.any(4)?)?), ..Self::leaf(args)? })
    }

    fn issue(&self, key: Option<&str>) -> Outcome {
        let key =
            key.map_or_else(|| PrivateKey::generate(KeyType::Rsa(2048)), PrivateKey::from_pem);
        let key = key.map_err(|_| INVALID_KEY)?;
        let serial = Serial::new(&random::bytes::<16>()?);
        let certificate = self.sign(serial, &key).map_err(|_| FAILED)?.to_pem() + "\n";
        Ok(pair(certificate.into(), key_pem(&key).map_err(|_| FAILED)?.into()))
    }

    fn sign(&self, serial: Serial, key: &PrivateKey) -> conclave_x509::Result<Certificate> {
        let subject = Name::new([(oid::COMMON_NAME, std::slice::from_ref(&self.common_name))])?;
        let usage = SIGN_AND_ENCIPHER | if self.is_authority { extension::CERT_SIGN } else { 0 };
        let own_id = self.is_authority.then(|| key.public_key().id());
        let issuer_id = self.issuer.as_ref().and_then(|(issuer, _)| issuer.subject_key_id());
        let extensions = [
            extension::key_usage(usage)?,
            extension::extended_key_usage(vec![oid::SERVER_AUTH, oid::CLIENT_AUTH])?,
            Some(extension::basic_constraints(self.is_authority, None)?),
            own_id.map(|id| extension::subject_key_id(&id)).transpose()?,
            issuer_id.map(|id| extension::authority_key_id(&id)).transpose()?,
            self.names.to_extension(&subject)?,
        ];
        let (name, signing_key) =
            self.issuer.as_ref().map_or((&subject, key), |it| (&it.0.subject, &it.1));
        let now = crate::time::unix().as_secs();
        let template = CertificateTemplate::new(
            serial,
            subject.clone(),
            now..=now.saturating_add(self.days.saturating_mul(86_400)),
            key.public_key().clone(),
            extensions.into_iter().flatten().collect(),
        );
        template.sign(&Signer {
            name,
            key: signing_key,
            algorithm: signing_key.key_type().algorithm(),
        })
    }
}

fn pair(certificate: Value, key: Value) -> Value {
    Value::Struct([("Cert", certificate), ("Key", key)].into())
}

fn parse_pair(pair: &Value) -> Result<(Certificate, PrivateKey), String> {
    let [certificate, key] = ["Cert", "Key"].map(|it| pair.get(it).unwrap_or_default().to_string());
    let certificate =
        Certificate::from_pem(&certificate).map_err(|_| "the certificate is invalid")?;
    Ok((certificate, PrivateKey::from_pem(&key).map_err(|_| INVALID_KEY)?))
}

fn key_pem(key: &PrivateKey) -> conclave_x509::Result<String> {
    key.traditional().map(|block| pem::encode(&block.label, &block.der) + "\n")
}

/// The key usages `digitalSignature` and `keyEncipherment`.
const SIGN_AND_ENCIPHER: u16 = 0b101;

const INVALID_KEY: &str = "the private key is invalid";
const FAILED: &str = "cannot make the key or certificate; check the names and the validity";
