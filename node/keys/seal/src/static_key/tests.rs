use super::*;
use crate::make_shamir;
use crate::testing::{TestRng, initialised};

/// A key whose base64 contains `+` and `/`, so that the two alphabets differ.
fn key() -> [u8; 32] {
    std::array::from_fn(|at| if at % 2 == 0 { 0xfb } else { 0xef })
}

struct KeyFile(tempfile::TempDir);

impl KeyFile {
    fn new(content: &[u8]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("seal.key"), content).unwrap();
        Self(directory)
    }

    fn config(&self) -> SealConfig {
        SealConfig::Static { key_file: Some(self.0.path().join("seal.key")), key_env: None }
    }
}

fn provider_error<T>(result: Result<T, SealError>) -> String {
    match result {
        Err(SealError::Provider(why)) => why,
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("no error"),
    }
}

#[test]
fn every_encoding_of_a_key_unseals() {
    let raw = KeyFile::new(&key());
    let (record, root_key) = initialised(vec![static_recipient(&raw.config()).unwrap()]);
    let standard = STANDARD.encode(key());
    let url_safe = URL_SAFE.encode(key());
    assert!(standard.contains(['+', '/']) && url_safe.contains(['-', '_']));
    let hex = hex::encode(key());
    let encodings = [
        standard.clone(),
        standard.trim_end_matches('=').to_owned(),
        format!("{standard}\n"),
        url_safe,
        hex.clone(),
        hex.to_uppercase(),
        format!("  {hex}\r\n"),
        format!("\u{feff}{hex}\r\n"),
    ];
    for encoding in encodings {
        let file = KeyFile::new(encoding.as_bytes());
        let unwrapped = auto_unseal(&file.config(), &record).unwrap().expect("a static recipient");
        assert_eq!(unwrapped.danger_expose(), &root_key, "{encoding:?}");
    }
    let unwrapped = auto_unseal(&raw.config(), &record).unwrap().unwrap();
    assert_eq!(unwrapped.danger_expose(), &root_key);
}

#[test]
fn the_static_recipient_has_its_kind_and_one_share() {
    let recipient = static_recipient(&KeyFile::new(&key()).config()).unwrap();
    assert_eq!((recipient.kind.as_str(), recipient.shares, recipient.threshold), ("static", 1, 1));
}

/// An invalid key is rejected, and the error does not quote the file's contents.
#[test]
fn bad_keys_are_refused_without_being_shown() {
    let canary = "canarycanary";
    let contents = [
        String::new(),
        "\n".to_owned(),
        canary.to_owned(),
        // 32 hex digits are a key of 16 bytes.
        hex::encode([0xca; 16]),
        hex::encode([0xca; 31]),
        STANDARD.encode([0xca; 31]),
        STANDARD.encode([0xca; 33]),
        canary.repeat(1000),
        format!("{} {}", hex::encode([0xca; 16]), hex::encode([0xca; 16])),
    ];
    for content in contents {
        let why = provider_error(static_recipient(&KeyFile::new(content.as_bytes()).config()));
        assert!(why.contains("seal.key") && why.contains("32 bytes"), "{why}");
        assert!(!why.contains("canary") && !why.contains("caca"), "{why}");
    }
}

#[test]
fn the_error_names_the_source_of_a_missing_key() {
    let directory = tempfile::tempdir().unwrap();
    let key_file = Some(directory.path().join("absent.key"));
    let why = provider_error(static_recipient(&SealConfig::Static { key_file, key_env: None }));
    assert!(why.contains("absent.key") && why.contains("does not exist"), "{why}");
    let key_env = Some("CONCLAVE_TEST_UNSET".to_owned());
    let why = provider_error(static_recipient(&SealConfig::Static { key_file: None, key_env }));
    assert!(why.contains("CONCLAVE_TEST_UNSET is not set"), "{why}");
    let nothing = SealConfig::Static { key_file: None, key_env: None };
    provider_error(static_recipient(&nothing));
    provider_error(static_recipient(&SealConfig::Shamir));
}

/// A process cannot safely set its own environment, so this test reruns itself with the variable
/// set.
#[test]
fn a_variable_is_read() {
    const VARIABLE: &str = "CONCLAVE_TEST_SEAL_KEY";
    let from_variable = SealConfig::Static { key_file: None, key_env: Some(VARIABLE.to_owned()) };
    match std::env::var(VARIABLE).as_deref() {
        Ok("no key") => {
            let why = provider_error(static_recipient(&from_variable));
            assert!(why.contains("CONCLAVE_TEST_SEAL_KEY does not hold"), "{why}");
        }
        Ok(_) => {
            let file = KeyFile::new(&key());
            let (record, _) = initialised(vec![static_recipient(&file.config()).unwrap()]);
            assert!(auto_unseal(&from_variable, &record).unwrap().is_some());
        }
        Err(_) => {
            for value in ["no key".to_owned(), hex::encode(key())] {
                let status = std::process::Command::new(std::env::current_exe().unwrap())
                    .args(["--exact", "static_key::tests::a_variable_is_read"])
                    .env(VARIABLE, value)
                    .stdout(std::process::Stdio::null())
                    .status()
                    .unwrap();
                assert!(status.success());
            }
        }
    }
}

#[test]
fn a_shamir_cluster_does_not_auto_unseal() {
    let (recipient, _) = make_shamir(&TestRng::new(1), 3, 2).unwrap();
    let (record, _) = initialised(vec![recipient]);
    let file = KeyFile::new(&key());
    assert!(auto_unseal(&file.config(), &record).unwrap().is_none());
    assert!(auto_unseal(&SealConfig::Shamir, &record).unwrap().is_none());
}

#[test]
fn another_clusters_key_is_reported() {
    let (record, _) = initialised(vec![static_recipient(&KeyFile::new(&key()).config()).unwrap()]);
    let other = KeyFile::new(&[9; 32]);
    let why = provider_error(auto_unseal(&other.config(), &record));
    assert!(why.contains("not this cluster's"), "{why}");
}

#[test]
fn the_previous_key_unseals_until_the_current_one_does() {
    let literal = |byte: &str| KeySource::Literal(byte.repeat(32).into());
    let keys = |current, previous: Option<&str>| SealConfig::StaticKeys {
        current: literal(current),
        previous: previous.map(literal),
    };
    let (record, root_key) = initialised(vec![static_recipient(&keys("01", None)).unwrap()]);
    for (config, expected) in [
        (keys("01", Some("unreadable")), StaticKeyMatch::Current),
        (keys("02", Some("01")), StaticKeyMatch::Previous),
    ] {
        assert_eq!(match_static_key(&config, &record), Ok(expected));
        assert_eq!(auto_unseal(&config, &record).unwrap().unwrap().danger_expose(), &root_key);
        let current = static_recipient_of(&config, &record).unwrap().unwrap();
        assert!(unwrap_root_key(&record, 0, &current.key).is_ok());
    }
    assert_eq!(match_static_key(&keys("02", Some("03")), &record), Ok(StaticKeyMatch::Neither));
    assert!(!format!("{:?}", literal("01")).contains("01"));
}
