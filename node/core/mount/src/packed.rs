//! The packed form in which version 0.2.0 exchanges the details of requests and responses.
//!
//! Its peer messages and its `Service` and `Backend` traits have no fields for them. Code that uses
//! those interfaces converts at the boundary.
//!
//! | Value | Packed form |
//! |---|---|
//! | [`Client`] | headers, and pseudo-headers that start with a colon, which no client can send |
//! | [`HeaderSelection`] | the names, followed by `:all` |
//! | [`HttpHead`] of a response | JSON after a newline in the mount type |
//! | [`HttpHead`] of an error | the error's data, with the actual data nested in `data` |

use std::borrow::Cow;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;

use crate::{Client, EngineError, HeaderSelection, Headers, HttpHead};

/// Adds a client's details to its request's headers.
pub fn put_client(client: &Client, headers: &mut Headers) {
    for (name, value) in &client.headers {
        headers.entry(name.clone()).or_insert_with(|| vec![value.clone()]);
    }
    if client.is_head {
        headers.insert(HEAD.into(), vec![String::new()]);
    }
    if !client.certificates.is_empty() {
        let encoded = client.certificates.iter().map(|der| BASE64_STANDARD.encode(der));
        headers.insert(CERTIFICATES.into(), encoded.collect());
    }
}

/// Decodes the details that [`put_client`] has added.
pub fn client(headers: &Headers) -> Client {
    let sent = |name: &&str| Some(((*name).to_owned(), headers.get(*name)?.first()?.clone()));
    let chain = headers.get(CERTIFICATES).into_iter().flatten();
    Client {
        headers: Client::HEADERS.iter().filter_map(sent).collect(),
        is_head: headers.contains_key(HEAD),
        certificates: chain.map_while(|text| BASE64_STANDARD.decode(text).ok()).collect(),
    }
}

/// Encodes a selection as a list of names.
pub fn header_names(selection: HeaderSelection) -> Vec<String> {
    let HeaderSelection { mut names, includes_passthrough } = selection;
    names.extend(includes_passthrough.then(|| ALL_HEADERS.to_owned()));
    names
}

/// The inverse of [`header_names`].
pub fn header_selection(mut names: Vec<String>) -> HeaderSelection {
    let includes_passthrough = names.pop_if(|name| name == ALL_HEADERS).is_some();
    HeaderSelection { names, includes_passthrough }
}

/// Appends a response's head to its mount type.
pub fn put_head(head: &HttpHead, mount_type: &mut Cow<'static, str>) {
    let encoded = serde_json::to_string(head).unwrap_or_default();
    *mount_type = format!("{mount_type}\n{encoded}").into();
}

/// Removes the head that [`put_head`] has appended.
pub fn take_head(mount_type: &mut Cow<'static, str>) -> Option<HttpHead> {
    let (kind, encoded) = mount_type.split_once('\n')?;
    let head = serde_json::from_str(encoded).ok();
    *mount_type = kind.to_owned().into();
    head
}

/// Nests an error's data in its head, so that the data cannot pass for a head and set headers.
pub fn put_error_head(head: &HttpHead, error: &mut EngineError) {
    let mut packed = serde_json::to_value(head).unwrap_or_default();
    if let Some(data) = &error.data {
        packed["data"] = serde_json::from_slice(data).unwrap_or_default();
    }
    error.data = Some(packed.to_string().into());
}

/// Removes the head that [`put_error_head`] has added. Any other data is left unchanged.
pub fn take_error_head(error: &mut EngineError) -> Option<HttpHead> {
    let packed = error.data.as_deref()?;
    let head = error_head(packed)?;
    let packed: Value = serde_json::from_slice(packed).unwrap_or_default();
    error.data = packed.get("data").map(|data| data.to_string().into());
    Some(head)
}

/// The head that an error's data would be decoded as, if any.
pub fn error_head(data: &[u8]) -> Option<HttpHead> {
    serde_json::from_slice(data).ok()
}

pub(crate) const ALL_HEADERS: &str = ":all";
const HEAD: &str = ":head";
const CERTIFICATES: &str = ":client-certificates";

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn head() -> HttpHead {
        HttpHead { status: Some(418), headers: vec![("x-a".into(), "b".into())] }
    }

    #[test]
    fn a_client_has_the_released_layout() {
        let sent = [("if-none-match".into(), "tag".into())].into();
        let sent = Client { headers: sent, is_head: true, certificates: vec![vec![1], vec![2]] };
        let mut headers = Headers::new();
        put_client(&sent, &mut headers);
        let expected = json!({
            ":client-certificates": ["AQ==", "Ag=="], ":head": [""], "if-none-match": ["tag"],
        });
        assert_eq!(json!(headers), expected);
        assert_eq!(format!("{:?}", client(&headers)), format!("{sent:?}"));
    }

    #[test]
    fn a_selection_has_the_released_layout() {
        let selection = header_selection(vec!["x-a".into(), ":all".into()]);
        assert!(selection.includes_passthrough && selection.names == ["x-a"]);
        assert_eq!(header_names(selection), ["x-a", ":all"]);
    }

    #[test]
    fn the_head_of_a_response_has_the_released_layout() {
        let mut mount_type = "kv".into();
        put_head(&head(), &mut mount_type);
        let json = r#"{"http_status_code":418,"http_headers":[["x-a","b"]]}"#;
        assert_eq!(mount_type, format!("kv\n{json}"));
        assert_eq!(take_head(&mut mount_type).unwrap().headers, head().headers);
        assert_eq!(mount_type, "kv");
    }

    #[test]
    fn the_data_of_an_error_cannot_replace_its_head() {
        let data = r#"{"http_headers":[["set-cookie","a"]]}"#;
        let mut error = EngineError::not_found().with_data(data.into());
        put_error_head(&head(), &mut error);
        assert_eq!(take_error_head(&mut error).unwrap().headers, head().headers);
        assert_eq!(error.data.unwrap(), data);

        let mut plain = EngineError::not_found().with_data(r#"{"data":1}"#.into());
        assert!(take_error_head(&mut plain).is_none());
        assert_eq!(plain.data.unwrap(), r#"{"data":1}"#);
    }
}
