//! The auth method on an in-memory mount, against a provider that misbehaves on request.

mod browser;
mod keys;
mod login;
mod settings;

mod support;
