//! Storing a mount's configuration, and rotating the password of its bind account.

use conclave_mount::{Context, EngineError};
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

const NO_ACCOUNT: &str = "root rotation needs 'binddn' and 'bindpass'";
