//! The variables that give templates and their commands the agent's connection.

use std::ffi::OsString;

use conclave_sdk::{Address, CertificateAuthority, Config};

/// Describes `cluster`, wherever its settings came from. `configured` is the address in the files.
pub(crate) fn variables(cluster: &Config, configured: Option<&str>) -> Vec<(String, OsString)> {
    let mut variables = Vec::<(&str, OsString)>::new();
    // Vault's clients take one address. Templates embed it, so it stays as the user wrote it.
    if let Some(first) = cluster.addresses.first().and_then(|it| it.parse::<Address>().ok()) {
        let inherited = std::env::var("VAULT_ADDR").ok();
        let lists = inherited.as_deref().into_iter().chain(configured);
        let mut written = lists.flat_map(|list| list.split(',')).map(str::trim);
        let written = written.find(|text| Address::from_url(text).is_ok_and(|it| it == first));
        variables.push(("VAULT_ADDR", written.map_or(first.to_string(), str::to_owned).into()));
    }
    if cluster.addresses.len() > 1 {
        variables.push(("CONCLAVE_ADDR", cluster.addresses.join(",").into()));
    }
    if let Some(CertificateAuthority::File(path)) = &cluster.ca {
        variables.push((if path.is_dir() { "VAULT_CAPATH" } else { "VAULT_CACERT" }, path.into()));
    }
    if let Some(certificate) = &cluster.client_certificate {
        variables.push(("VAULT_CLIENT_CERT", certificate.chain.clone().into()));
        variables.push(("VAULT_CLIENT_KEY", certificate.key.clone().into()));
    }
    variables.extend(cluster.server_name.as_ref().map(|it| ("VAULT_TLS_SERVER_NAME", it.into())));
    if cluster.danger_accept_invalid_certs {
        variables.push(("VAULT_SKIP_VERIFY", "true".into()));
    }
    variables.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_address_keeps_its_form_and_the_ca_is_set() {
        let cluster = Config::new(["https://a.test:443", "https://b.test:8200"]).with_ca_file("ca");
        let expected = [
            ("VAULT_ADDR", "https://a.test"),
            ("CONCLAVE_ADDR", "https://a.test:443,https://b.test:8200"),
            ("VAULT_CACERT", "ca"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), OsString::from(value)));
        assert_eq!(variables(&cluster, Some("https://a.test, https://b.test:8200")), expected);
        assert_eq!(variables(&cluster, Some("https://overridden.test"))[0].1, "https://a.test:443");
    }
}
