//! Enabling an engine or auth method at a path.

use conclave_barrier::Transaction;
use conclave_catalog::{binding, store};
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::{AUTH_PREFIX, GENERIC, MountRecord};
use conclave_kernel::tokens::auth_mount;
use conclave_kernel::{Error, Kernel, Response};
use conclave_mount::catalog::{MOUNT_KIND, build_advice};
use conclave_mount::fields::{Boolean, Object, StringMap};
use conclave_mount::{Class, Engine};
use schemars::JsonSchema;
use serde::Deserialize;

use super::extras::Extras;
use super::plugin::{self, Plugin};
use super::tune::Tuning;
use super::{check_addressable, check_free, check_free_in, check_path, path_to_change};
use crate::{NOT_REPLICATED, no_effect};

pub(crate) async fn enable(cx: &mut Context<'_>) -> Result<Response, Error> {
    let path = path_to_change(cx)?;
    check_addressable(&path)?;
    let Object(body): Object<Body> = cx.request.parse()?;
    let Object(tuning) = body.config.unwrap_or_default();
    let requested = match body.kind.as_deref().unwrap_or_default() {
        // Older clients name the type in a field of its own.
        "plugin" => body.plugin.name().or(tuning.plugin.name()).unwrap_or_default(),
        kind => kind,
    };
    check_kind(requested)?;
    let (kind, version) = cx.kernel.engines.resolve(requested);
    let auth = path.starts_with(AUTH_PREFIX);
    let class = if auth { Class::Auth } else { Class::Secret };
    let mut mount = MountRecord {
        path,
        description: body.description.unwrap_or_default(),
        local: matches!(body.local, Some(Boolean(true))),
        seal_wrap: matches!(body.seal_wrap, Some(Boolean(true))),
        is_generic: requested == GENERIC,
        ..MountRecord::make(&cx.kernel.ports, kind, auth)
    };
    let plugin_version = tuning.plugin.version().or(body.plugin.version()).unwrap_or_default();
    binding::select(cx.kernel, cx.tx, &mut mount, plugin_version)?;
    let Ok(engine) = cx.kernel.engines.of(&mount) else {
        return Err(unknown_type(cx, class, kind));
    };
    cx.kernel.require_feature_level(engine.feature_level(), &format!("the type {kind:?}"))?;
    check_free(cx, &mount.path)?;
    let StringMap(options) = body.options.unwrap_or_default();
    plugin::check_options(&mount, &options)?;
    mount.options.extend(options);
    mount.options.retain(|_, value| !value.is_empty());
    if let Some(version) = version {
        mount.options.insert("version".into(), version.into());
    }
    check_version(&mount, &**engine)?;
    super::tune::check_max_age(cx.kernel, &mount, &mount.options)?;
    let external_entropy_access = matches!(body.external_entropy_access, Some(Boolean(true)));
    let mut warnings = no_effect([
        ("local", mount.local, NOT_REPLICATED),
        ("seal_wrap", mount.seal_wrap, "the barrier encrypts every value, the seal only its key"),
        ("external_entropy_access", external_entropy_access, "seals supply no entropy"),
    ]);
    warnings.extend(super::tune::unused_options(cx.kernel, &mount, &mount.options));
    warnings.extend(body.plugin.warning(cx.kernel, &mount));
    let tuning = tuning.of_config(&mount, &mut warnings);
    warnings.extend(tuning.warnings(cx.kernel, &mount));
    warnings.extend(tuning.unknown_keys(cx.kernel, cx.tx, &mount)?);
    let mut extras = Extras { external_entropy_access, ..Extras::default() };
    tuning.apply(cx.kernel, &mut mount, &mut extras)?;
    mount.check_sizes()?;
    plugin::verify(cx, &mount).await?;
    extras.store(cx.tx, &mount.accessor)?;
    insert(cx.kernel, cx.tx, mount)?;
    Ok(Response { warnings, ..Response::empty() })
}

/// Adds a mount without starting its plugin. `tx` is in the namespace whose path is `here`.
pub fn import_mount(
    kernel: &Kernel,
    tx: &mut Transaction,
    here: &str,
    mount: MountRecord,
) -> Result<(), Error> {
    check_path(&mount.path)?;
    check_addressable(&mount.path)?;
    check_free_in(kernel, tx, here, &mount.path)?;
    mount.check_sizes()?;
    insert(kernel, tx, mount)
}

fn insert(kernel: &Kernel, tx: &mut Transaction, mut mount: MountRecord) -> Result<(), Error> {
    if mount.is_auth() {
        mount = auth_mount::create_parent(&kernel.ports, tx, mount)?;
    }
    kernel.mounts.at(tx)?.rewrite(tx, |mounts| mounts.push(mount))
}

/// Vault's clients match on the start of this message.
fn unknown_type(cx: &Context<'_>, class: Class, kind: &str) -> Error {
    let engines = &cx.kernel.engines;
    let mut types = Vec::new();
    for engine in engines.all().filter(|engine| engine.class() == class) {
        types.extend(engine.versions().iter().map(|it| format!("{}-v{it}", engine.kind())));
        types.push(engine.kind().to_owned());
    }
    // Only a close match is revealed, because the catalog belongs to the root namespace.
    let plugins = store::all(&mut cx.kernel.transaction()).unwrap_or_default().into_iter();
    let plugins = Vec::from_iter(plugins.filter(|it| it.kind == class.into()).map(|it| it.name));
    // Without the separator, `kv2` is nearer to `kv-v2` than to `kv`.
    let typed = kind.to_ascii_lowercase().replace("-v", "");
    let edits = |name: &&String| strsim::damerau_levenshtein(&typed, &name.replace("-v", ""));
    let advice = if let Some(advice) = build_advice(class.into(), kind) {
        advice
    } else if engines.get(Class::Auth, kind).is_some() {
        "it is an auth method, not a secrets engine".to_owned()
    } else if engines.get(Class::Secret, kind).is_some() {
        "it is a secrets engine, not an auth method".to_owned()
    } else if let Some(similar) =
        types.iter().chain(&plugins).min_by_key(edits).filter(|it| edits(it) <= 1)
    {
        format!("did you mean {similar:?}?")
    } else {
        format!("this build has {}", types.join(", "))
    };
    Error::invalid(format!("plugin not found in the catalog: {kind:?}; {advice}"))
}

fn check_version(mount: &MountRecord, engine: &dyn Engine) -> Result<(), Error> {
    if mount.version(engine).is_none_or(|version| engine.versions().contains(&version)) {
        return Ok(());
    }
    let (kind, versions) = (mount.kind.to_uppercase(), engine.versions().join(" or "));
    Err(Error::invalid(format!("'version' of a {kind} mount must be {versions}")))
}

fn check_kind(kind: &str) -> Result<(), Error> {
    match kind {
        "" | MOUNT_KIND => {
            Err(Error::invalid("backend type must be specified as a string; send 'type'"))
        }
        // Token revocation cleans up only the built-in cubbyhole.
        "cubbyhole" => {
            Err(Error::invalid("mount type of \"cubbyhole\" is not mountable; use 'cubbyhole/'"))
        }
        _ => Ok(()),
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// The engine or auth method type.
    #[serde(rename = "type")]
    #[schemars(required)]
    kind: Option<String>,
    /// A description.
    description: Option<String>,
    /// Mount settings, as in `tune`.
    config: Option<Object<Tuning>>,
    /// Options of this mount type, as strings by name.
    options: Option<StringMap>,
    /// Causes a warning: nothing is replicated to other clusters.
    local: Option<Boolean>,
    /// Causes a warning: the barrier encrypts every value.
    seal_wrap: Option<Boolean>,
    /// Causes a warning: seals supply no entropy.
    external_entropy_access: Option<Boolean>,
    #[serde(flatten)]
    plugin: Plugin,
}
