//! Leaf certificates.

use conclave_mount::effects::{CredentialKind, Detail, Effects, USES};
use conclave_mount::fields::StringList;
use conclave_mount::internal::Meaning;
use conclave_mount::{Context, Endpoint, Hint, NewLease, Reply, post};
use conclave_x509::{PrivateKey, oid};
use schemars::JsonSchema;
use serde::Deserialize;

use super::{issuing_ca, unused_issuer};
use crate::catalog::Ca;
use crate::error::{Result, ensure};
use crate::fields::{given, no_effect};
use crate::issuance::{Draft, Issued, Lifetime, NameFields, Names, Output, Overrun, SentCsr, keys};
use crate::role::Role;
use crate::store::Stored;

pub(crate) fn routes() -> impl IntoIterator<Item = Endpoint> {
    const SIGNS: Effects = USES.issuing(CredentialKind::Certificate);
    const WITH_ROLE: Effects = SIGNS.on("roles/:role");
    const ISSUE: &str = "Generate a private key and a certificate.";
    const SIGN: &str = "Sign a CSR within a role's constraints.";
    const VERBATIM: &str = "Sign a CSR with whatever names and extensions it has.";
    [
        post("issue/:role", ISSUE, issue).does(WITH_ROLE.secret(&["private_key"])),
        post("issuer/:issuer_ref/issue/:role", ISSUE, issue)
            .does(WITH_ROLE.secret(&["private_key"])),
        post("sign/:role", SIGN, sign).does(WITH_ROLE),
        post("issuer/:issuer_ref/sign/:role", SIGN, sign).does(WITH_ROLE),
        post("sign-verbatim", VERBATIM, sign_verbatim).does(SIGNS),
        post("sign-verbatim/:role", VERBATIM, sign_verbatim).does(WITH_ROLE),
        post("issuer/:issuer_ref/sign-verbatim", VERBATIM, sign_verbatim)
            .does(SIGNS.on("issuer/:issuer_ref")),
        post("issuer/:issuer_ref/sign-verbatim/:role", VERBATIM, sign_verbatim).does(WITH_ROLE),
    ]
    // Only a request that stores its certificate goes to the leader.
    .map(|endpoint| endpoint.read_only().concurrent())
}

#[derive(Deserialize, JsonSchema)]
struct IssueRequest {
    /// The issuer for `sign-verbatim`, unless the path names an issuer or a role.
    #[schemars(transform = Hint::Reference("./issuers"))]
    issuer_ref: Option<String>,
    /// Not supported.
    cert_metadata: Option<String>,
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
    let key = keys::generate(&mut cx, role.generated_key()?).await?;
    leaf.finish(&mut cx, draft, Subject::Generated(&key)).await
}

#[derive(Deserialize, JsonSchema)]
struct SignRequest {
    /// The CSR in PEM.
    #[schemars(transform = Hint::Essential(1), transform = Hint::Pem)]
    csr: String,
    #[serde(flatten)]
    common: IssueRequest,
}

async fn sign(mut cx: Context<'_>, body: SignRequest) -> Result<Reply<Issued>> {
    let name = cx.param("role");
    let role = Role::load(&mut cx, name)?;
    let leaf = Leaf::new(&mut cx, &role, &body.common).await?;
    let sent = SentCsr::parse(&body.csr)?;
    role.check_key(sent.csr.key_type)?;
    let names = body.common.names.or_user_ids_of(&sent.csr).resolve(&role, Some(&sent.csr))?;
    let draft = leaf.draft(&mut cx, &names)?;
    leaf.finish(&mut cx, draft, Subject::Sent(&sent)).await
}

#[derive(Deserialize, JsonSchema)]
struct VerbatimRequest {
    /// Key usages, if the CSR has none.
    key_usage: Option<StringList>,
    /// Extended key usages, if the CSR has none.
    ext_key_usage: Option<StringList>,
    /// More extended key usages, as OIDs.
    ext_key_usage_oids: Option<StringList>,
    /// The hash size for an RSA issuer: 256, 384 or 512.
    #[schemars(transform = Meaning::Other)]
    signature_bits: Option<i64>,
    /// Sign with PSS padding if the issuer has an RSA key.
    #[schemars(transform = Meaning::Other)]
    use_pss: Option<bool>,
    #[serde(flatten)]
    sign: SignRequest,
}

async fn sign_verbatim(mut cx: Context<'_>, body: VerbatimRequest) -> Result<Reply<Issued>> {
    let SignRequest { csr, common } = body.sign;
    let named = match cx.param("role") {
        "" => Role { issuer_ref: common.issuer_ref.clone().unwrap_or_default(), ..Role::initial() }
            .into(),
        name => Role::load(&mut cx, name)?,
    };
    let has_usages = body.key_usage.as_ref().is_some_and(|usages| !usages.0.is_empty());
    let role = Role {
        key_usage: body.key_usage.map_or_else(|| Role::initial().key_usage, |usage| usage.0),
        ext_key_usage: body.ext_key_usage.unwrap_or_default().0,
        ext_key_usage_oids: body.ext_key_usage_oids.unwrap_or_default().0,
        signature_bits: body.signature_bits.unwrap_or(named.signature_bits),
        use_pss: body.use_pss.unwrap_or(named.use_pss),
        issuer_ref: named.issuer_ref.clone(),
        ttl: named.ttl,
        max_ttl: named.max_ttl,
        not_after_bound: named.not_after_bound.clone(),
        not_before_duration: named.not_before_duration,
        basic_constraints_valid_for_non_ca: named.basic_constraints_valid_for_non_ca,
        generate_lease: named.generate_lease,
        no_store: named.no_store,
        ..Role::default()
    };
    let leaf = Leaf::new(&mut cx, &role, &common).await?;
    let sent = SentCsr::parse(&csr)?;
    let mut draft = leaf.draft(&mut cx, &Names::default())?;
    draft.copy(&sent, &common.names)?;
    draft.warnings.extend(role.warnings());
    draft.warnings.extend(keys::unused_choices(leaf.ca.key.key_type(), &role));
    let has = |id| sent.csr.extensions.iter().any(|extension| extension.extn_id == id);
    let has_purposes = !(role.ext_key_usage.is_empty() && role.ext_key_usage_oids.is_empty());
    let usages = [
        ("key_usage", has_usages && has(oid::KEY_USAGE)),
        ("ext_key_usage", has_purposes && has(oid::EXTENDED_KEY_USAGE)),
    ];
    draft.warnings.extend(no_effect(usages, "the CSR has its own"));
    leaf.finish(&mut cx, draft, Subject::Sent(&sent)).await
}

/// Where a certificate's key comes from.
#[derive(Clone, Copy)]
enum Subject<'a> {
    Generated(&'a PrivateKey),
    Sent(&'a SentCsr),
}

/// The steps that the three routes share.
struct Leaf<'a> {
    role: &'a Role,
    request: &'a IssueRequest,
    ca: Ca,
}

impl<'a> Leaf<'a> {
    async fn new(cx: &mut Context<'_>, role: &'a Role, request: &'a IssueRequest) -> Result<Self> {
        ensure!(given(&request.cert_metadata).is_none(), "cert_metadata is not supported");
        if !role.no_store {
            cx.will_write()?;
        }
        let ca = issuing_ca(cx, &role.issuer_ref)?;
        if ca.key.private_key().is_some_and(|key| key.key_type().bits() >= SLOW_KEY_BITS) {
            cx.offload().await;
        }
        Ok(Self { role, request, ca })
    }

    fn draft(&self, cx: &mut Context<'_>, names: &Names) -> Result<Draft<'a>> {
        self.role.check_names(cx, names)?;
        let mut draft = Draft::new(cx, self.role, names, &self.request.lifetime)?;
        draft.limit_to(&self.ca, Overrun::Reject)?;
        draft.warnings.extend(unused_issuer(cx, &self.request.issuer_ref, &self.ca)?);
        Ok(draft)
    }

    async fn finish(
        self,
        cx: &mut Context<'_>,
        draft: Draft<'_>,
        subject: Subject<'_>,
    ) -> Result<Reply<Issued>> {
        let IssueRequest { names, output, .. } = self.request;
        let (public_key, private_key) = match subject {
            Subject::Generated(key) => (key.public_key(), Some(key)),
            Subject::Sent(sent) => (&sent.csr.public_key, None),
        };
        let (certificate, mut warnings) = draft.sign(cx, public_key, &self.ca).await?;
        if let Subject::Sent(sent) = subject {
            warnings.extend(names.overridden(&certificate));
            warnings.extend(sent.omissions(&certificate));
        }
        warnings.extend(output.unused_key_format(private_key));
        let issued = output.issued(&certificate, Some(&self.ca.issuer), private_key)?;
        let mut reply = Reply::new(&issued)?.with_warnings(warnings);
        if self.role.generate_lease {
            let ttl_ms = (certificate.not_after * 1000).saturating_sub(cx.wall_time_ms()).max(1);
            let private = certificate.serial.as_bytes().to_vec().into();
            reply = reply.with_lease(NewLease { ttl_ms, private, ..NewLease::default() });
        }
        cx.storage().note(Detail::Certificate {
            serial: certificate.serial.to_string(),
            not_after_s: certificate.not_after,
            is_authority: certificate.is_ca(),
            pem: self.role.no_store.then(|| certificate.to_pem()),
        });
        if !self.role.no_store {
            let role = cx.param("role").to_owned();
            Stored { role, ..Stored::new(certificate, self.ca.issuer.authority) }.save(cx)?;
        }
        Ok(reply)
    }
}

/// A signature with such an RSA key takes several milliseconds.
const SLOW_KEY_BITS: u32 = 4096;
