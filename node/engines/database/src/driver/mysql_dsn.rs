//! MySQL data source names: `user:password@tcp(host:port)/database?parameter=value`.

use conclave_mount::EngineError;

use super::{Login, NO_SOCKETS, invalid_url, percent_decoded, split_host};

/// A parsed data source name.
pub(super) struct Target {
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) login: Login,
    pub(super) database: String,
    pub(super) tls: TlsMode,
    pub(super) allows_cleartext: bool,
    /// `SET` statements for the parameters that are system variables.
    pub(super) setup: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TlsMode {
    Off,
    /// Unverified if the server offers TLS, and off otherwise.
    Preferred,
    Unverified,
    Verified,
}

pub(super) fn parse(text: &str) -> Result<Target, EngineError> {
    let malformed = || invalid_url("expected {{username}}:{{password}}@tcp(host:port)/database");
    let (before, after) = text.trim().rsplit_once('/').ok_or_else(malformed)?;
    let (login, address) = match before.rsplit_once('@') {
        Some((login, address)) => (Some(login), address),
        None => (None, before),
    };
    let login = match login.and_then(|login| login.split_once(':')) {
        Some((user, password)) => Login::from_url(Some(user.into()), Some(password.into())),
        None => Login::from_url(login.map(Into::into), None),
    };
    let (host, port) = match address.strip_suffix(')').and_then(|rest| rest.split_once('(')) {
        Some(("tcp" | "tcp4" | "tcp6", address)) => split_host(address)?,
        Some(("unix", _)) => return Err(invalid_url(NO_SOCKETS)),
        None if matches!(address, "" | "tcp") => ("127.0.0.1".to_owned(), None),
        _ => return Err(malformed()),
    };
    let (database, query) = after.split_once('?').unwrap_or((after, ""));
    let mut target = Target {
        host,
        port: port.unwrap_or(3306),
        login,
        database: percent_decoded(database),
        tls: TlsMode::Off,
        allows_cleartext: false,
        setup: Vec::new(),
    };
    for (key, value) in url::form_urlencoded::parse(query.as_bytes()) {
        match (&*key, &*value.to_ascii_lowercase()) {
            ("tls", "false" | "0") => target.tls = TlsMode::Off,
            ("tls", "preferred") => target.tls = TlsMode::Preferred,
            ("tls", "skip-verify") => target.tls = TlsMode::Unverified,
            ("tls", _) => target.tls = TlsMode::Verified,
            ("allowCleartextPasswords", on) => target.allows_cleartext = matches!(on, "true" | "1"),
            // Go's driver names its own parameters in camel case, apart from these.
            ("charset" | "collation" | "compress" | "loc" | "timeout", _) => {}
            _ if key.contains(|c: char| c.is_ascii_uppercase()) => {}
            _ => target.setup.push(format!("SET {key} = {value}")),
        }
    }
    Ok(target)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_source_names_are_parsed() {
        let cases = [
            ("{{username}}:{{password}}@tcp(db:3307)/", "u p db 3307  Off []"),
            (
                "{{username}}@az:a@/:b@tcp([::1])/app?tls=true",
                "u@az a@/:b ::1 3306 app Verified []",
            ),
            (
                "tcp(db)/?tls=skip-verify&parseTime=true&timeout=5s&sql_log_bin=0\r\n",
                r#"u p db 3306  Unverified ["SET sql_log_bin = 0"]"#,
            ),
        ];
        for (text, expected) in cases {
            let Target { host, port, login, database, tls, setup, .. } = parse(text).unwrap();
            let Login { username, password } = login.fill("u", "p");
            let found = format!("{username} {password} {host} {port} {database} {tls:?} {setup:?}");
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn other_forms_are_refused() {
        for text in
            ["mysql://u:hunter2@db/", "u:hunter2@tcp(db)", "u:hunter2@unix(/s)/", "tcp(a:b)/"]
        {
            let message = parse(text).err().unwrap().message;
            assert!(message.contains("connection_url") && !message.contains("hunter2"));
        }
    }
}
