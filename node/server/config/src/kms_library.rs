//! `kms_library` blocks: the only PKCS#11 libraries that managed keys can use.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use crate::ConfigError;
use crate::section::Section;

/// A PKCS#11 library.
#[derive(Clone, PartialEq, Eq)]
pub struct KmsLibrary {
    /// The name by which a key selects it, ignoring case.
    pub name: String,
    /// The file. The dynamic linker searches for one without a directory.
    pub path: PathBuf,
    /// Paths such as `team/`, or prefixes that end in `*`. The root namespace's path is empty.
    pub allowed_namespaces: Vec<String>,
    /// The variables that its process gets in addition. They may be secret.
    pub environment: BTreeMap<String, String>,
}

impl fmt::Debug for KmsLibrary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KmsLibrary").field("name", &self.name).finish_non_exhaustive()
    }
}

pub(crate) fn read(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Vec<KmsLibrary>, ConfigError> {
    let mut libraries: Vec<KmsLibrary> = Vec::new();
    for (kind, mut section) in root.labelled("kms_library")? {
        if kind != "pkcs11" {
            warnings.push(format!("`kms_library.{kind}` has no effect: the only type is pkcs11"));
            continue;
        }
        let name = section.string("name")?.ok_or_else(|| section.missing("name", "a name"))?;
        if libraries.iter().any(|other| other.name.eq_ignore_ascii_case(&name)) {
            return Err(section.invalid("name", "a name that no other `kms_library` has"));
        }
        let file = section.string("library")?;
        let file =
            file.ok_or_else(|| section.missing("library", "the path of a shared library"))?;
        let path = match file.contains('/') {
            true => section.location("library").base().join(file),
            false => file.into(),
        };
        let allowed_namespaces = read_namespaces(&mut section)?;
        let environment = read_environment(&mut section)?;
        section.finish(warnings)?;
        libraries.push(KmsLibrary { name, path, allowed_namespaces, environment });
    }
    Ok(libraries)
}

/// The default is the root namespace alone, because a tenant's wrong PINs would lock the token.
fn read_namespaces(section: &mut Section) -> Result<Vec<String>, ConfigError> {
    let normalize = |item: &String| {
        let (path, star) = item.strip_suffix("/*").map_or((item.as_str(), ""), |path| (path, "*"));
        match (path.trim_matches('/'), star) {
            ("*", "") => Some("*".to_owned()),
            ("root", "") => Some(String::new()),
            ("" | "root", _) => None,
            (path, _) => (!path.contains('*')).then(|| format!("{path}/{star}")),
        }
    };
    let items = section.items("allowed_namespaces")?;
    if items.is_empty() {
        return Ok(vec![String::new()]);
    }
    let expected = "items such as \"root\", \"team\", \"team/*\" or \"*\"";
    let paths = items.iter().map(normalize).collect::<Option<_>>();
    paths.ok_or_else(|| section.invalid("allowed_namespaces", expected))
}

fn read_environment(section: &mut Section) -> Result<BTreeMap<String, String>, ConfigError> {
    let variable = |(name, value): (String, serde_json::Value)| {
        let value = value.as_bool().map(|it| it.to_string()).or(value.as_str().map(Into::into))?;
        let is_valid = !name.is_empty() && !name.contains(['=', '\0']) && !value.contains('\0');
        is_valid.then_some((name, value))
    };
    let variables = section.values("env")?.into_iter().map(variable).collect::<Option<_>>();
    variables.ok_or_else(|| section.invalid("env", "a block of variable names and strings"))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use crate::NodeConfig;

    fn parse(blocks: &str) -> Result<NodeConfig, String> {
        let node = r#"listener "tcp" {} storage "raft" { path = "data" node_id = "n" }"#;
        NodeConfig::parse(&format!("{node}\n{blocks}"), Path::new("/etc"))
            .map_err(|it| it.to_string())
    }

    #[test]
    fn libraries_accumulate_and_allow_only_the_root_namespace_by_default() {
        let blocks = r#"
            kms_library "pkcs11" { name = "a" library = "lib/a.so" }
            kms_library "pkcs11" {
              name = "b" library = "b.so" env { Port = 1 }
              allowed_namespaces = ["root", "x", "y/z/*", "*"]
            }"#;
        let [a, b] = &parse(blocks).unwrap().kms_libraries[..] else { panic!("not two") };
        assert_eq!([&a.path, &b.path], [Path::new("/etc/lib/a.so"), Path::new("b.so")]);
        assert_eq!(a.allowed_namespaces, [""]);
        assert_eq!(b.allowed_namespaces, ["", "x/", "y/z/*", "*"]);
        assert_eq!(b.environment, [("Port".into(), "1".into())].into());
    }

    #[test]
    fn an_error_names_the_key() {
        for (body, key) in [
            (r#"library = "b""#, "name"),
            (r#"name = "A" library = "b""#, "name"),
            (r#"name = "b""#, "library"),
            (r#"name = "b" library = "b" allowed_namespaces = "x*""#, "allowed_namespaces"),
            (r#"name = "b" library = "b" env { A = ["b"] }"#, "env"),
        ] {
            let first = r#"kms_library "pkcs11" { name = "a" library = "a" }"#;
            let error =
                parse(&format!("{first}\nkms_library \"pkcs11\" {{ {body} }}")).unwrap_err();
            assert!(error.contains(&format!("pkcs11.{key}")), "{error}");
        }
    }
}
