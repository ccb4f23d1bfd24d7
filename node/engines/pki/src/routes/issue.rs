//! Leaf certificates.

use conclave_mount::fields::StringList;
use conclave_mount::{Context, Endpoint, NewLease, Reply, post};
use conclave_x509::{Csr, PrivateKey, PublicKey};
use schemars::JsonSchema;
use serde::Deserialize;

use super::issuing_ca;
use crate::catalog::Ca;
use crate::error::{Cause, Result, ensure};
use crate::issuance::{Draft, Issued, Lifetime, NameFields, Names, Output, Overrun, keys};
use crate::role::Role;
use crate::store::Stored;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    const ISSUE: &str = "Generate a private key and a certificate.";
    const SIGN: &str = "Sign a CSR within a role's constraints.";
    const VERBATIM: &str = "Sign a CSR with whatever names and extensions it has.";
    [
        post("issue/:role", ISSUE, issue),
        post("issuer/:issuer_ref/issue/:role", ISSUE, issue),
        post("sign/:role", SIGN, sign),
        post("issuer/:issuer_ref/sign/:role", SIGN, sign),
        post("sign-verbatim", VERBATIM, sign_verbatim),
        post("sign-verbatim/:role", VERBATIM, sign_verbatim),
        post("issuer/:issuer_ref/sign-verbatim", VERBATIM, sign_verbatim),
        post("issuer/:issuer_ref/sign-verbatim/:role", VERBATIM, sign_verbatim),
    ]
    // Only a request that stores its certificate goes to the leader.
    .map(|endpoint| endpoint.read_only().concurrent())
}

#[derive(Deserialize, JsonSchema)]
struct IssueRequest {
    #[serde(flatten)]
    names: NameFields,
    #[serde(flatten)]
    lifetime: Lifetime,
    #[serde(flatten)]
    output: Output,
}

async fn issue(mut cx: Context<'_>, body: IssueRequest) -> Result<Reply<Issued>> {
    let name = cx.param("role");
    let role = Role::load(&mut cx, name)?;
    ensure!(role.key_type != "any", "a role with key_type \"any\" can only sign CSRs");
    let leaf = Leaf::new(&mut cx, &role, &body).await?;
    let names = body.names.resolve(&role, None)?;
    let draft = leaf.draft(&mut cx, &names)?;
    let key = keys::generate(&mut cx, keys::key_type(&role.key_type, role.key_bits)?).await?;
    leaf.finish(&mut cx, draft, key.public_key(), Some(&key))
}

#[derive(Deserialize, JsonSchema)]
struct SignRequest {
    /// The CSR in PEM.
    csr: String,
    #[serde(flatten)]
    common: IssueRequest,
}

async fn sign(mut cx: Context<'_>, body: SignRequest) -> Result<Reply<Issued>> {
    let name = cx.param("role");
    let role = Role::load(&mut cx, name)?;
    let leaf = Leaf::new(&mut cx, &role, &body.common).await?;
    let csr = Csr::from_pem(&body.csr).field("csr")?;
    role.check_key(csr.key_type)?;
    let names = body.common.names.resolve(&role, Some(&csr))?;
    let mut draft = leaf.draft(&mut cx, &names)?;
    draft.warnings.extend(body.common.names.overridden(&names.common_name, &names.alt));
    leaf.finish(&mut cx, draft, &csr.public_key, None)
}

#[derive(Deserialize, JsonSchema)]
struct VerbatimRequest {
    /// The issuer, unless the path names an issuer or a role.
    issuer_ref: Option<String>,
    /// Key usages, if the CSR has none.
    key_usage: Option<StringList>,
    /// Extended key usages, if the CSR has none.
    ext_key_usage: Option<StringList>,
    /// More extended key usages, as OIDs.
    ext_key_usage_oids: Option<StringList>,
    /// The hash size for an RSA issuer: 256, 384 or 512.
    signature_bits: Option<i64>,
    /// Sign with PSS padding if the issuer has an RSA key.
    use_pss: Option<bool>,
    #[serde(flatten)]
    sign: SignRequest,
}

async fn sign_verbatim(mut cx: Context<'_>, body: VerbatimRequest) -> Result<Reply<Issued>> {
    let named = match cx.param("role") {
        "" => Role { issuer_ref: body.issuer_ref.unwrap_or_default(), ..Role::initial() }.into(),
        name => Role::load(&mut cx, name)?,
    };
    let role = Role {
        key_usage: body.key_usage.map_or_else(|| Role::initial().key_usage, |usage| usage.0),
        ext_key_usage: body.ext_key_usage.unwrap_or_default().0,
        ext_key_usage_oids: body.ext_key_usage_oids.unwrap_or_default().0,
        signature_bits: body.signature_bits.unwrap_or(named.signature_bits),
        use_pss: body.use_pss.unwrap_or(named.use_pss),
        issuer_ref: named.issuer_ref.clone(),
        ttl: named.ttl,
        max_ttl: named.max_ttl,
        not_before_duration: named.not_before_duration,
        basic_constraints_valid_for_non_ca: named.basic_constraints_valid_for_non_ca,
        generate_lease: named.generate_lease,
        no_store: named.no_store,
        ..Role::default()
    };
    let SignRequest { csr, common } = body.sign;
    let leaf = Leaf::new(&mut cx, &role, &common).await?;
    let csr = Csr::from_pem(&csr).field("csr")?;
    let mut draft = leaf.draft(&mut cx, &Names::default())?;
    leaf.ca.issuer.check_names(&csr.alt_names)?;
    draft.copy(&csr);
    draft.warnings.extend(role.unknown_usages());
    draft.warnings.extend(common.names.overridden(&csr.subject.common_name(), &csr.alt_names));
    if csr.is_ca {
        draft.warnings.push("the CSR's CA flag was ignored; use sign-intermediate for a CA".into());
    }
    leaf.finish(&mut cx, draft, &csr.public_key, None)
}

/// The steps that the three routes share.
struct Leaf<'a> {
    role: &'a Role,
    request: &'a IssueRequest,
    ca: Ca,
}

impl<'a> Leaf<'a> {
    async fn new(cx: &mut Context<'_>, role: &'a Role, request: &'a IssueRequest) -> Result<Self> {
        if !role.no_store {
            cx.will_write()?;
        }
        let ca = issuing_ca(cx, &role.issuer_ref)?;
        if ca.key.key_type().bits() >= SLOW_KEY_BITS {
            cx.offload().await;
        }
        Ok(Self { role, request, ca })
    }

    fn draft(&self, cx: &mut Context<'_>, names: &Names) -> Result<Draft<'a>> {
        self.role.check_names(cx, names)?;
        self.ca.issuer.check_names(&names.alt)?;
        let mut draft = Draft::new(cx, self.role, names, &self.request.lifetime)?;
        draft.limit_to(&self.ca, Overrun::Reject)?;
        Ok(draft)
    }

    fn finish(
        self,
        cx: &mut Context<'_>,
        draft: Draft<'_>,
        public_key: &PublicKey,
        private_key: Option<&PrivateKey>,
    ) -> Result<Reply<Issued>> {
        let (certificate, warnings) = draft.sign(public_key, &self.ca)?;
        let issued =
            self.request.output.issued(&certificate, Some(&self.ca.issuer), private_key)?;
        let mut reply = Reply::new(&issued)?.with_warnings(warnings);
        if self.role.generate_lease {
            let ttl_ms = (certificate.not_after * 1000).saturating_sub(cx.wall_time_ms()).max(1);
            let private = certificate.serial.as_bytes().to_vec().into();
            reply = reply.with_lease(NewLease { ttl_ms, private, ..NewLease::default() });
        }
        if !self.role.no_store {
            let role = cx.param("role").to_owned();
            Stored { role, ..Stored::new(certificate, self.ca.issuer.authority) }.save(cx)?;
        }
        Ok(reply)
    }
}

/// A signature with such an RSA key takes several milliseconds.
const SLOW_KEY_BITS: u32 = 4096;
