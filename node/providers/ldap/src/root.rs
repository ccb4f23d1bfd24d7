//! Storing a mount's configuration, and rotating the password of its bind account.

use conclave_mount::repair::LostRow;
use conclave_mount::{Context, EngineError, Storage};
use conclave_provider::repair::{self, Repair, Stored};
use conclave_provider::rotation::{self, Key, ROOT, Rotate};
use conclave_provider::{Schedule, Secret, require};
use prost::Message;

use crate::client::Error;
use crate::connection::{Connection, Verbatim};
use crate::directory::Directory;

/// The row of a mount's configuration.
pub(crate) const CONFIG: &str = "config";

/// The row from which requests learn the password of an unfinished rotation.
pub(crate) const NEXT_PASSWORD: &str = "next-bindpass";

/// The configuration of the auth method or of the secrets engine.
pub(crate) trait MountConfig: Message + Default + Clone {
    fn connection(&mut self) -> &mut Connection;

    fn schedule(&self) -> &Schedule;

    /// The connection over which the root password is changed.
    fn rotation_connection(&self) -> Connection;

    fn make_password(&self, cx: &mut Context<'_>) -> Result<Secret, EngineError>;

    fn load(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        cx.load(CONFIG)?.ok_or_else(|| EngineError::invalid("ldap backend not configured"))
    }

    /// Stores an operator's change. New credentials replace an unfinished rotation.
    fn save(mut self, cx: &mut Context<'_>) -> Result<(), EngineError> {
        let mut previous: Self = cx.load(CONFIG)?.unwrap_or_default();
        let (old, new) = (previous.connection(), self.connection());
        if old.binddn != new.binddn || old.bindpass != new.bindpass {
            forget(cx)?;
        }
        require!(new.has_account() || !self.schedule().is_enabled(), "{NO_ACCOUNT}");
        rotation::plan(cx, ROOT, self.schedule())?;
        cx.store(CONFIG, &self)
    }
}

pub(crate) fn forget(cx: &mut Context<'_>) -> Result<(), EngineError> {
    cx.delete(NEXT_PASSWORD)?;
    rotation::forget(cx, ROOT)
}

/// The bind account. The intent of its rotation is the new password.
pub(crate) struct Root<C> {
    config: C,
    directory: Directory,
}

impl<C: MountConfig> Root<C> {
    /// The hook for a lost [`NEXT_PASSWORD`], which the directory may have.
    pub(crate) fn lost_next_password(
        cx: &mut Context<'_>,
        lost: &mut LostRow<'_>,
    ) -> Result<(), EngineError> {
        lost.ignore();
        repair::compare::<Self>(cx, lost, CONFIG)
    }

    /// Binds with the stored password.
    pub(crate) async fn check_password(mut cx: Context<'_>) -> Result<(), EngineError> {
        let mut config = C::load(&mut cx)?;
        let directory = Directory::open(&mut cx, config.connection())?;
        if directory.settings.has_account() {
            directory.connect().await?;
        }
        Ok(())
    }
}

impl<C: MountConfig> Rotate for Root<C> {
    async fn open(cx: &mut Context<'_>) -> Result<Self, EngineError> {
        let config = C::load(cx)?;
        Ok(Self { directory: Directory::open(cx, &config.rotation_connection())?, config })
    }

    fn schedule(&self) -> Schedule {
        self.config.schedule().clone()
    }

    async fn prepare(&self, cx: &mut Context<'_>) -> Result<String, EngineError> {
        require!(self.directory.settings.has_account(), "{NO_ACCOUNT}");
        self.directory.own_dn(&mut self.directory.connect().await?).await?;
        let password = self.config.make_password(cx)?;
        cx.store(NEXT_PASSWORD, &password)?;
        Ok(password.0.clone())
    }

    async fn create(&self, password: &str) -> Result<Key, EngineError> {
        let mut client = self.directory.connect().await?;
        // A failed search must not end the rotation: an earlier attempt may have set the password.
        let dn = self.directory.own_dn(&mut client).await.map_err(Error::other)?;
        self.directory.ensure_password(client, &dn, password).await?;
        Ok(Key { secret: Secret(password.to_owned()), ..Key::default() })
    }

    fn install(&self, cx: &mut Context<'_>, key: &Key) -> Result<(), EngineError> {
        let mut config = self.config.clone();
        config.connection().bindpass = Verbatim(key.secret.0.clone());
        cx.delete(NEXT_PASSWORD)?;
        cx.store(CONFIG, &config)
    }

    /// The new password has already replaced the old one.
    async fn delete(&self, _: &str) -> Result<(), EngineError> {
        Ok(())
    }
}

impl<C: MountConfig> Repair for Root<C> {
    const IS_ROOT: bool = true;

    fn read(storage: &mut dyn Storage, row: &str) -> Result<Option<Stored>, EngineError> {
        let Some(mut config) = storage.load::<C>(row)? else { return Ok(None) };
        let key = Key::new("", Secret(std::mem::take(&mut config.connection().bindpass.0)));
        let mut stored = Stored::new(row, &config.connection().bind_name(), key, &config);
        stored.pending = storage.load(NEXT_PASSWORD)?.unwrap_or_default();
        Ok(Some(stored))
    }

    async fn check(cx: &mut Context<'_>, _: &str, key: &Key) -> Result<(), EngineError> {
        let mut config = C::load(cx)?;
        config.connection().bindpass = Verbatim(key.secret.0.clone());
        let directory = Directory::open(cx, config.connection())?;
        // Connecting also accepts the password of an unfinished rotation.
        let mut client = directory.connect().await?;
        Ok(client.bind(&directory.settings.bind_name(), &key.secret).await?)
    }

    fn adopt(cx: &mut Context<'_>, row: &str, key: &Key) -> Result<(), EngineError> {
        let mut config = C::load(cx)?;
        config.connection().bindpass = Verbatim(key.secret.0.clone());
        cx.store(row, &config)
    }
}

const NO_ACCOUNT: &str = "root rotation needs 'binddn' and 'bindpass'";
