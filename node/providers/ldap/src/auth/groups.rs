//! A user's groups in the directory.

use conclave_mount::EngineError;

use super::lookup::{Lookup, parse_filter};
use crate::client::{Client, Entry, Error, Scope};

impl Lookup<'_> {
    /// The names of the groups of the user `dn`, as whom `client` is bound.
    pub(super) async fn groups(
        &self,
        client: &mut Client,
        dn: &str,
    ) -> Result<Vec<String>, EngineError> {
        let config = self.config;
        if !config.use_token_groups
            && (config.groupdn.is_empty() || config.group_template().is_empty())
        {
            return Ok(Vec::new());
        }
        match config.anonymous_group_search {
            true => client.bind("", "").await?,
            false => self.directory.bind(client).await?,
        }
        let entries = match config.use_token_groups {
            true => token_groups(client, dn).await?,
            false => self.search_groups(client, dn).await?,
        };
        let values = entries.iter().flat_map(|entry| {
            let values: Vec<_> = entry.texts(&config.groupattr).collect();
            // A user without `memberOf` is not in a group of the user's own name.
            let is_group = !entry.dn.eq_ignore_ascii_case(dn);
            if values.is_empty() && is_group { vec![entry.dn.as_str()] } else { values }
        });
        let upper_case_only = config.use_pre111_group_cn_behavior;
        let name = |value| common_name(value, upper_case_only).unwrap_or_else(|| value.to_owned());
        Ok(values.map(name).collect())
    }

    async fn search_groups(
        &self,
        client: &mut Client,
        dn: &str,
    ) -> Result<Vec<Entry>, EngineError> {
        let config = self.config;
        let filter = config.group_filter(self.ports, dn, self.username)?;
        let filter = parse_filter("groupfilter", &filter)?;
        client.page_size = u32::try_from(config.max_page_size).unwrap_or(0);
        match client.search(&config.groupdn, Scope::Subtree, &filter, &config.groupattr).await {
            Err(error) if error.is(&[Error::NO_SUCH_OBJECT]) => Ok(Vec::new()),
            entries => Ok(entries?),
        }
    }
}

/// Resolves security identifiers through the DN form of MS-ADTS 3.1.1.3.1.2.4.
async fn token_groups(client: &mut Client, dn: &str) -> Result<Vec<Entry>, Error> {
    let Some(user) = client.read(dn, "tokenGroups").await? else { return Ok(Vec::new()) };
    let sids: Vec<_> = user.values("tokenGroups").map(hex::encode).collect();
    let mut groups = Vec::new();
    for sid in sids {
        match client.read(&format!("<SID={sid}>"), "1.1").await {
            // The group is in another domain.
            Err(error) if error.is(&[Error::REFERRAL]) => {}
            group => groups.extend(group?),
        }
    }
    Ok(groups)
}

/// The first `cn` of a DN (RFC 4514). `None` if there is none, or `dn` is not a DN.
fn common_name(dn: &str, upper_case_only: bool) -> Option<String> {
    let mut rest = dn;
    loop {
        let (attribute, tail) = rest.split_once('=')?;
        let (mut value, mut bytes) = (Vec::new(), tail.bytes());
        while let Some(byte) = bytes.next().filter(|byte| !b",+".contains(byte)) {
            match (byte == b'\\').then(|| bytes.next()).flatten() {
                Some(high) if high.is_ascii_hexdigit() => {
                    value.extend(hex::decode([high, bytes.next()?]).ok()?);
                }
                escaped => value.push(escaped.unwrap_or(byte)),
            }
        }
        let attribute = attribute.trim();
        if attribute == "CN" || (!upper_case_only && attribute.eq_ignore_ascii_case("cn")) {
            return String::from_utf8(value).ok();
        }
        rest = tail.get(tail.len() - bytes.len()..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::common_name;

    #[test]
    fn a_common_name_is_unescaped() {
        for (dn, name) in [
            (r"CN=R\2C D\+\C3\A9,OU=x", Some("R, D+é")),
            (r"ou=x\,cn=admins, cn=users", Some("users")),
            ("x,cn=admins", None),
            (r"cn=\4", None),
        ] {
            assert_eq!(common_name(dn, false).as_deref(), name);
        }
        assert_eq!(common_name("cn=a,dc=b", true), None);
    }
}
