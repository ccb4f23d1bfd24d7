//! The MFA codes that accompany a login.

use std::collections::BTreeMap;

use conclave_mount::fields::StringList;
use zeroize::Zeroizing;

use crate::Error;

/// MFA codes, each prefixed with its method's ID or name: `phone:123456`. They have no `Debug` and
/// are zeroed on drop.
///
/// ```compile_fail
/// fn printable<T: std::fmt::Debug>() {}
/// printable::<conclave_kernel::request::PassCodes>();
/// ```
#[derive(Default)]
pub struct PassCodes(Vec<Zeroizing<String>>);

impl PassCodes {
    /// Parses `X-Vault-MFA` headers. A header with only a method adds no code.
    ///
    /// # Errors
    /// `InvalidRequest` if the method before a colon or the code after it is missing.
    pub fn new<'a>(headers: impl IntoIterator<Item = &'a str>) -> Result<Self, Error> {
        let mut codes = Self::default();
        for header in headers {
            match header.split_once(':') {
                Some(("", _) | (_, "")) => return Err(Error::invalid(MALFORMED)),
                Some(_) => codes.0.push(Zeroizing::new(header.to_owned())),
                None => {}
            }
        }
        Ok(codes)
    }

    /// The codes in the format of [`PassCodes::new`].
    pub fn expose(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|code| code.as_str())
    }

    /// Whether no code was sent.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Takes only the first code of each MFA method from a body, so that a request is one guess.
    pub fn of_body(body: BTreeMap<String, StringList>) -> Self {
        let code = |(method, StringList(codes)): (String, StringList)| {
            let code = Zeroizing::new(codes.into_iter().next()?);
            Some(Zeroizing::new([&method, ":", code.as_str()].concat()))
        };
        Self(body.into_iter().filter_map(code).collect())
    }

    /// The first code for an MFA method, looked up by the method's ID, then by its name.
    pub fn of(&self, id: &str, name: &str) -> Option<&str> {
        let named = |name: &str| {
            let mut codes = self.0.iter().filter_map(|code| code.split_once(':'));
            codes.find(|(of, _)| *of == name).map(|(_, code)| code)
        };
        let by_name = || named(name).filter(|_| !name.is_empty());
        let code = named(id).or_else(by_name)?;
        Some(code.strip_prefix("passcode=").unwrap_or(code))
    }
}

const MALFORMED: &str = "the X-Vault-MFA header must be METHOD:CODE, with the method's ID or name";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_has_one_code_by_id_or_name() {
        let codes = PassCodes::new(["phone:1", "i-2:passcode=2", "phone:3", "later"]).unwrap();
        assert_eq!(codes.of("i-1", "phone"), Some("1"));
        assert_eq!(codes.of("i-2", "phone"), Some("2"));
        assert_eq!(codes.of("i-3", ""), None);
        assert!(PassCodes::new(["later"]).unwrap().is_empty());
        for bad in [":1", "phone:", ":"] {
            assert!(PassCodes::new([bad]).is_err(), "{bad}");
        }
        let body =
            serde_json::from_str(r#"{"phone": ["4", "5"], "none": [], "i-2": "6"}"#).unwrap();
        let codes = PassCodes::of_body(body);
        assert_eq!(codes.expose().collect::<Vec<_>>(), ["i-2:6", "phone:4"]);
    }
}
