//! Lease IDs.

use conclave_barrier::NamespaceId;
use conclave_mount::path;
use conclave_ports::Ports;

use crate::ids;

/// The length of a lease ID's random last segment.
const NAME_CHARACTERS: usize = 24;

/// The longest namespace suffix of an imported lease's name.
const SUFFIX_CHARACTERS_MAX: usize = 16;

/// A lease ID: the request path and a unique name, such as `database/creds/app/<name>`. Outside the
/// root namespace, the stored form has a namespace prefix that clients never see or send.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId(String);

/// Marks the namespace prefix. No canonical path contains it.
const NAMESPACE_MARKER: char = '\u{1}';

/// The stored form of a path in a namespace. An empty path covers the whole namespace.
pub fn lease_prefix(namespace: NamespaceId, path: &str) -> String {
    match (namespace, path) {
        (NamespaceId::ROOT, _) => path.to_owned(),
        (_, "") => format!("{NAMESPACE_MARKER}{}", hex::encode(namespace.0)),
        _ => format!("{NAMESPACE_MARKER}{}/{path}", hex::encode(namespace.0)),
    }
}

/// Splits a stored ID into its namespace and the rest.
fn split(text: &str) -> Option<(NamespaceId, &str)> {
    let Some(text) = text.strip_prefix(NAMESPACE_MARKER) else {
        return Some((NamespaceId::ROOT, text));
    };
    let (id, rest) = text.split_once('/')?;
    Some((NamespaceId(hex::decode(id).ok()?.try_into().ok()?), rest))
}

impl LeaseId {
    /// A new ID for a lease that is issued at `path`.
    pub fn make(ports: &Ports, namespace: NamespaceId, path: &str) -> Self {
        let name = ids::make_base62(ports);
        Self([&lease_prefix(namespace, path.trim_end_matches('/')), "/", &*name].concat())
    }

    /// Parses an ID that a client of this namespace sent.
    pub fn named(namespace: NamespaceId, text: &str) -> Option<Self> {
        if text.starts_with(NAMESPACE_MARKER) {
            None
        } else {
            Self::parse(&lease_prefix(namespace, text))
        }
    }

    /// Parses an ID in its stored form, which includes the namespace prefix.
    pub fn parse(text: &str) -> Option<Self> {
        let (path, name) = split(text)?.1.rsplit_once('/')?;
        (is_name(name) && path::check(path).is_ok()).then(|| Self(text.to_owned()))
    }

    /// The ID in its stored form, which includes the namespace prefix.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The namespace that issued the lease.
    pub fn namespace(&self) -> NamespaceId {
        split(&self.0).map_or(NamespaceId::ROOT, |(namespace, _)| namespace)
    }

    /// The namespace of a [`lease_prefix`].
    pub fn namespace_of_prefix(prefix: &str) -> Option<NamespaceId> {
        split(&[prefix, "/"].concat()).map(|(namespace, _)| namespace)
    }

    /// The ID as clients see it.
    pub fn shown(&self) -> &str {
        split(&self.0).map_or("", |(_, shown)| shown)
    }

    /// The unique last segment.
    pub fn name(&self) -> &str {
        self.0.rsplit_once('/').map_or("", |(_, name)| name)
    }

    /// The request path at which the lease was issued.
    pub fn path(&self) -> &str {
        self.shown().rsplit_once('/').map_or("", |(path, _)| path)
    }
}

/// An imported lease's name can also be a UUID, and can end in a period and the ID that its
/// namespace had. No name can pass for a token's hash or a job in the indexes.
fn is_name(name: &str) -> bool {
    let is_base62 = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric());
    let is_random =
        |text: &str| (text.len() == NAME_CHARACTERS && is_base62(text)) || ids::is_uuid(text);
    let is_suffix =
        |text: &str| (1..=SUFFIX_CHARACTERS_MAX).contains(&text.len()) && is_base62(text);
    match name.split_once('.') {
        Some((random, suffix)) => is_random(random) && is_suffix(suffix),
        None => is_random(name),
    }
}

/// Whether a path or ID equals `directory` or is below it. An empty `directory` matches everything.
pub fn is_below(path: &str, directory: &str) -> bool {
    let rest = path.strip_prefix(directory);
    rest.is_some_and(|rest| directory.is_empty() || rest.is_empty() || rest.starts_with('/'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Fixture;

    #[test]
    fn an_id_is_a_path_and_a_name() {
        let ports = Fixture::default().ports;
        let id = LeaseId::make(&ports, NamespaceId::ROOT, "db/creds/app/");
        assert_eq!(id.path(), "db/creds/app");
        assert_eq!((id.name().len(), LeaseId::parse(id.as_str())), (24, Some(id.clone())));
        assert_ne!(LeaseId::make(&ports, NamespaceId::ROOT, "db/creds/app"), id);
    }

    #[test]
    fn an_imported_id_can_have_a_uuid_and_a_namespace_suffix() {
        for random in ["a".repeat(24), ids::format_uuid(&[0xab; 16])] {
            for name in [random.clone(), format!("{random}.zriAqx")] {
                let id = LeaseId::named(NamespaceId([1; 16]), &format!("db/c/{name}")).unwrap();
                assert_eq!((id.path(), id.name()), ("db/c", name.as_str()));
            }
        }
    }

    /// CVE-2026-45808: lease endpoints accepted the IDs of other namespaces.
    #[test]
    fn a_lease_id_cannot_refer_to_another_namespace() {
        let ports = Fixture::default().ports;
        let (a, b) = (NamespaceId([1; 16]), NamespaceId([2; 16]));
        let id = LeaseId::make(&ports, a, "db/creds/app");
        assert_eq!((id.namespace(), id.path()), (a, "db/creds/app"));
        assert_eq!(LeaseId::parse(id.as_str()), Some(id.clone()));
        assert_eq!(LeaseId::named(a, id.shown()), Some(id.clone()));
        for other in [b, NamespaceId::ROOT] {
            assert_ne!(LeaseId::named(other, id.shown()), Some(id.clone()));
            assert_eq!(LeaseId::named(other, id.as_str()), None);
        }
        assert!(
            is_below(id.as_str(), &lease_prefix(a, ""))
                && !is_below(id.as_str(), &lease_prefix(b, ""))
        );
    }

    #[test]
    fn malformed_ids_are_rejected() {
        let name = "a".repeat(24);
        let wrong = [
            "",
            "/",
            &name,
            &format!("/{name}"),
            &format!("a//{name}"),
            &format!("../{name}"),
            &format!("a/{name}/"),
            &format!("a/{name}b"),
            &format!("a/{name}."),
            &format!("a/{name}.b.c"),
            &format!("a/job.{name}"),
            &format!("a/{}\u{e4}", &name[..22]),
        ];
        for text in wrong {
            assert_eq!(LeaseId::parse(text), None, "{text:?}");
        }
    }
}
