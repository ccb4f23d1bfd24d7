//! Storage for named records, with one directory per type.

use conclave_barrier::Transaction;
use conclave_kernel::{Error, Response, errors, rows};
use prost::Message;
use serde_json::json;

const NAME_BYTES_MAX: usize = 256;

pub(crate) trait Named: Message + Default {
    /// The directory below `oidc`.
    const DIRECTORY: &'static str;
    /// The name of a record that exists by default, until it is overwritten.
    const BUILT_IN: &'static str = "";

    fn built_in() -> Self {
        Self::default()
    }
}

pub(crate) fn load<T: Named>(tx: &mut Transaction, name: &str) -> Result<Option<T>, Error> {
    let record = rows::read(tx, &rows::oidc(&[T::DIRECTORY, name]))?;
    let built_in = || (!name.is_empty() && name == T::BUILT_IN).then(T::built_in);
    Ok(record.or_else(built_in))
}

pub(crate) fn exists<T: Named>(tx: &mut Transaction, name: &str) -> Result<bool, Error> {
    Ok(load::<T>(tx, name)?.is_some())
}

pub(crate) fn put<T: Named>(tx: &mut Transaction, name: &str, record: &T) -> Result<(), Error> {
    check_name(name)?;
    rows::write(tx, &rows::oidc(&[T::DIRECTORY, name]), record)
}

pub(crate) fn delete<T: Named>(tx: &mut Transaction, name: &str) -> Result<(), Error> {
    check_name(name)?;
    tx.delete(&rows::oidc(&[T::DIRECTORY, name])).map_err(errors::from_barrier)
}

/// The names of all records of this kind, sorted.
pub(crate) fn names<T: Named>(tx: &mut Transaction) -> Result<Vec<String>, Error> {
    let mut names = below(tx, &[T::DIRECTORY])?;
    if !T::BUILT_IN.is_empty()
        && let Err(index) = names.binary_search_by(|name| name.as_str().cmp(T::BUILT_IN))
    {
        names.insert(index, T::BUILT_IN.to_owned());
    }
    Ok(names)
}

pub(crate) fn list<T: Named>(tx: &mut Transaction) -> Result<Response, Error> {
    let keys = names::<T>(tx)?;
    if keys.is_empty() { Err(Error::not_found()) } else { Response::json(&json!({"keys": keys})) }
}

/// The names below a directory, sorted.
pub(crate) fn below(tx: &mut Transaction, directory: &[&str]) -> Result<Vec<String>, Error> {
    let page = tx.list(&rows::oidc(directory), None, usize::MAX).map_err(errors::from_barrier)?;
    Ok(page.names)
}

pub(crate) fn has_any(tx: &mut Transaction, directory: &[&str]) -> Result<bool, Error> {
    let page = tx.list(&rows::oidc(directory), None, 1).map_err(errors::from_barrier)?;
    Ok(!page.names.is_empty())
}

/// Names appear in URLs that are compared bytewise, so they must need no escaping.
pub(crate) fn check_name(name: &str) -> Result<(), Error> {
    if name.len() > NAME_BYTES_MAX {
        return Err(Error::invalid(format!("a name may have up to {NAME_BYTES_MAX} bytes")));
    }
    conclave_mount::names::check(name, false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_need_no_escaping_in_urls() {
        for name in ["a", "_", "a-b.c", "0", &"a".repeat(NAME_BYTES_MAX)] {
            assert!(check_name(name).is_ok(), "{name}");
        }
        for name in ["", "-a", "a-", ".a", "a b", "ä", "a/b", "a%20", &"a".repeat(257)] {
            assert!(check_name(name).is_err(), "{name}");
        }
    }
}
