//! Certificates from OpenSSL in each verification mode. The verdicts are those of Go's `crypto/tls`.

use std::process::Command;

use conclave_testkit::program;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConnection, ServerConfig, ServerConnection};

use super::*;

const CA: &str = "basicConstraints=critical,CA:TRUE";
const HOST: &str = "subjectAltName=DNS:db.corp.test";

#[test]
#[ignore = "needs openssl"]
fn a_version_1_certificate_is_accepted_unless_its_name_is_verified() {
    let mut pki = Pki::new();
    for extensions in [CA, ""] {
        let root = pki.issue(None, extensions, "");
        let middle = pki.issue(Some(&root), CA, "");
        let (leaf, own) = (pki.issue(Some(&middle), "", ""), pki.issue(None, "", ""));
        for (chain, trusted) in [(&[&leaf, &middle][..], &root), (&[&own], &own)] {
            let [full, chain_only, off] = verdicts(chain, trusted, "db.corp.test");
            assert!(full.contains("not valid for any names"), "{full}");
            assert_eq!([chain_only, off], ["", ""]);
        }
        assert!(verdicts(&[&leaf, &middle], &own, "db.corp.test")[1].contains("UnknownIssuer"));
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_server_certificate_may_have_odd_serials_and_extensions() {
    let mut pki = Pki::new();
    let root = pki.issue(None, CA, "-set_serial 0");
    let long_serial = format!("-set_serial 0x{}", "ff".repeat(32));
    for (extensions, options, cause) in [
        ("", "-set_serial 0", ""),
        ("", &long_serial, ""),
        (CA, "", ""),
        ("extendedKeyUsage=anyExtendedKeyUsage", "", ""),
        ("certificatePolicies=critical,1.2.3.4;1.2.3.5=DER:ff;keyUsage=keyEncipherment", "", ""),
        ("1.2.3.5=critical,DER:0500", "", "UnhandledCriticalExtension"),
        ("extendedKeyUsage=clientAuth", "", "InvalidPurpose"),
        ("", "-days -1", "expired"),
        ("", "-sha1", "SHA-1"),
    ] {
        let leaf = pki.issue(Some(&root), &format!("{HOST};{extensions}"), options);
        assert_verdict(&[&leaf], &root, cause);
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_certificate_that_is_itself_trusted_needs_no_issuer() {
    let mut pki = Pki::new();
    let root = pki.issue(None, &format!("{CA};{HOST}"), "");
    let (leaf, other) = (pki.issue(Some(&root), HOST, ""), pki.issue(Some(&root), HOST, ""));
    assert_verdict(&[&root], &root, "");
    assert_verdict(&[&leaf, &root], &leaf, "");
    assert_verdict(&[&other, &root], &leaf, "UnknownIssuer");
}

#[test]
#[ignore = "needs openssl"]
fn every_issuer_must_be_a_current_ca_for_this_purpose_and_name() {
    let mut pki = Pki::new();
    let root = pki.issue(None, CA, "");
    let names = "subjectAltName=DNS:*.corp.test,IP:10.0.0.1,email:a@corp.test,URI:a://corp.test/b";
    let constrained = |rules| format!("{CA};nameConstraints=critical,{rules}");
    for (extensions, options, cause) in [
        (format!("{CA},pathlen:0;extendedKeyUsage=serverAuth"), "", ""),
        ("basicConstraints=CA:FALSE".into(), "", "not a CA"),
        (HOST.into(), "", "not a CA"),
        (format!("{CA};keyUsage=digitalSignature"), "", "not a CA"),
        (format!("{CA};extendedKeyUsage=clientAuth"), "", "InvalidPurpose"),
        (format!("{CA};1.2.3.5=critical,DER:0500"), "", "UnhandledCriticalExtension"),
        (CA.into(), "-days -1", "expired"),
        (constrained("permitted|DNS:CORP.test,permitted|IP:10.0.0.0/255.0.0.0"), "", ""),
        (constrained("permitted|email:corp.test,permitted|URI:corp.test"), "", ""),
        (constrained("permitted|DNS:orp.test"), "", "name constraints"),
        (constrained("permitted|IP:11.0.0.0/255.0.0.0"), "", "name constraints"),
        (constrained("permitted|email:.corp.test"), "", "name constraints"),
        (constrained("excluded|DNS:.test"), "", "name constraints"),
        (constrained("excluded|DNS:db.corp.test"), "", "name constraints"),
        (constrained("permitted|RID:1.2.3"), "", "UnhandledCriticalExtension"),
    ] {
        let issuer = pki.issue(Some(&root), &extensions, options);
        let leaf = pki.issue(Some(&issuer), names, "");
        assert_verdict(&[&leaf, &issuer], &root, cause);
        assert_verdict(&[&leaf], &issuer, cause);
    }
    for (top, middle, cause) in [(CA, "", "not a CA"), (&format!("{CA},pathlen:0"), CA, "length")] {
        let root = pki.issue(None, top, "");
        let issuer = pki.issue(Some(&root), middle, "");
        assert_verdict(&[&pki.issue(Some(&issuer), HOST, ""), &issuer], &root, cause);
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_policy_that_a_ca_requires_must_be_valid_in_the_whole_path() {
    let mut pki = Pki::new();
    let requires = format!("{CA};policyConstraints=requireExplicitPolicy:0");
    // The trusted certificate's own policy constraints do not apply.
    let root = pki.issue(None, &requires.replace("=req", "=critical,req"), "");
    assert_verdict(&[&pki.issue(Some(&root), HOST, "")], &root, "");
    for (of_issuer, of_leaf, cause) in [
        ("1.2.3", "1.2.3", ""),
        ("1.2.3", "1.2.4", "policy"),
        ("anyPolicy", "1.2.4", ""),
        ("1.2.3", "anyPolicy", ""),
        ("1.2.3;inhibitAnyPolicy=0", "anyPolicy", "policy"),
        ("1.2.3;policyMappings=1.2.3:1.2.4", "1.2.4", ""),
        ("1.2.3;policyMappings=1.2.3:1.2.4", "1.2.3", "policy"),
        ("1.2.3;policyMappings=1.2.3:anyPolicy", "1.2.3", "anyPolicy"),
    ] {
        let issuer =
            pki.issue(Some(&root), &format!("{requires};certificatePolicies={of_issuer}"), "");
        let leaf = pki.issue(Some(&issuer), &format!("{HOST};certificatePolicies={of_leaf}"), "");
        assert_verdict(&[&leaf, &issuer], &root, cause);
    }
}

#[test]
#[ignore = "needs openssl"]
fn malformed_names_and_constraints_are_refused() {
    let mut pki = Pki::new();
    for (of_root, name, cause) in [
        ("nameConstraints=excluded|DNS:corp.test.", "DNS:a", "BadEncoding"),
        ("nameConstraints=excluded|IP:10.0.0.0/255.0.0.255", "DNS:a", "BadEncoding"),
        ("nameConstraints=excluded|IP:10.0.0.0/255.240.0.0", "IP:10.16.0.1", ""),
        ("nameConstraints=DER:3000", "DNS:a", "BadEncoding"),
        ("policyConstraints=DER:0400", "DNS:a", "BadEncoding"),
        ("basicConstraints=DER:3003010101", "DNS:a", "BadEncoding"),
        ("nameConstraints=excluded|URI:a.test", "URI:https://10.0.0.1/", "name constraints"),
        ("nameConstraints=excluded|email:a.test", "email:a@a.test.", "name constraints"),
        ("", "DNS:é.test", "BadEncoding"),
    ] {
        let root = pki.issue(None, &format!("{CA};{of_root}"), "");
        assert_verdict(&[&pki.issue(Some(&root), &format!("{HOST},{name}"), "")], &root, cause);
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_chain_may_be_unordered_and_have_dead_ends() {
    let mut pki = Pki::new();
    let root = pki.issue(None, CA, "-subj /CN=root");
    let upper = pki.issue(Some(&root), CA, "-subj /CN=middle");
    let lower = pki.issue(Some(&upper), CA, "");
    let leaf = pki.issue(Some(&lower), HOST, "");
    let false_root = pki.issue(None, CA, "-subj /CN=root");
    let false_upper = pki.issue(Some(&root), CA, "-subj /CN=middle");
    assert_verdict(&[&leaf, &root, &false_upper, &upper, &leaf, &lower], &root, "");
    assert_verdict(&[&leaf, &lower, &false_upper], &root, "UnknownIssuer");
    assert_verdict(&[&leaf, &lower, &upper, &root], &false_root, "UnknownIssuer");
    let endless = [&[&leaf, &lower][..], &[&false_upper; 101]].concat();
    assert!(verdicts(&endless, &root, "db.corp.test")[0].contains("too much work"));
}

#[test]
#[ignore = "needs openssl"]
fn only_subject_alternative_names_identify_a_server() {
    let names = "subjectAltName=DNS:*.Corp.test,DNS:my_db,DNS:10.0.0.2,IP:10.0.0.1,IP:fd00::1";
    let own = Pki::new().issue(None, names, "-subj /CN=common.test");
    let valid = ["a.corp.test", "A.CORP.TEST.", "my_db", "10.0.0.1", "fd00::1"];
    let invalid = ["corp.test", "a.b.corp.test", "common.test", "10.0.0.2", "fd00::2"];
    for host in valid.into_iter().chain(invalid) {
        let [full, chain_only, _] = verdicts(&[&own], &own, host);
        assert_eq!(full.is_empty(), valid.contains(&host), "{host}: {full}");
        assert_eq!(chain_only, "");
    }
}

#[test]
#[ignore = "needs openssl"]
fn a_server_must_have_its_certificates_key_in_every_mode() {
    let mut pki = Pki::new();
    let (own, other) = (pki.issue(None, HOST, ""), pki.issue(None, HOST, ""));
    let thief = Identity { certificate: own.certificate.clone(), key: other.key };
    for verdict in verdicts(&[&thief], &own, "db.corp.test") {
        assert!(verdict.contains("BadSignature"), "{verdict}");
    }
}

#[test]
#[ignore = "needs openssl"]
fn pem_is_read_as_people_save_it() {
    let mut pki = Pki::new();
    let (own, other) = (pki.issue(None, HOST, ""), pki.issue(None, CA, "").certificate);
    let (certificate, key) = (&own.certificate, &own.key);
    let forms: [&dyn Fn(&str) -> String; 8] = [
        &|pem| format!("\u{feff}{}", pem.replace('\n', "\r\n\u{a0} ")),
        &|pem| pem.replace('\n', "\r"),
        &|pem| pem.replace('\n', " "),
        &|pem| format!("{pem:?}"),
        &|pem| pem.chars().flat_map(|character| [character, '\0']).collect(),
        &|pem| format!("Bag Attributes\n    friendlyName: Zoë\n# comment\n{pem}"),
        &|pem| format!("{}{pem}", other.trim()),
        &|pem| format!("{}\n{pem}", &other[..100]),
    ];
    for (index, saved) in forms.iter().enumerate() {
        let tls = TlsOptions {
            client_certificate_pem: saved(certificate),
            client_key_pem: saved(key),
            ..trusting(&saved(certificate), "")
        };
        assert_eq!(handshake(&[&own], &tls, "db.corp.test"), "", "form {index}");
    }
    let commented = trusting(&format!("{other}# {certificate}"), "");
    assert!(handshake(&[&own], &commented, "db.corp.test").contains("UnknownIssuer"));
}

#[test]
#[ignore = "needs openssl"]
fn client_keys_are_read_in_every_encoding() {
    let pki = Pki::new();
    let load = |certificate: &str, key: &str| {
        let (client_certificate_pem, client_key_pem) = (certificate.to_owned(), key.to_owned());
        let tls = TlsOptions { client_certificate_pem, client_key_pem, ..TlsOptions::default() };
        TlsClientOptions::new(&tls).build().err().map(|error| error.message).unwrap_or_default()
    };
    let stranger = Identity::new("other", IsCa::NoCa, 4000).certificate;
    for command in [
        "genrsa -traditional",
        "ecparam -genkey -name P-384",
        "genpkey -algorithm ec -pkeyopt ec_paramgen_curve:P-521",
        "genpkey -algorithm ed25519",
    ] {
        let key = pki.openssl(command, &[]);
        let certificate = pki.openssl("req -x509 -subj /CN=client -key key", &[("key", &key)]);
        let combined = format!("{key}{stranger}{certificate}");
        assert_eq!(load(&combined, &combined), "", "{command}");
        assert_eq!(load(&certificate, &key.replace("RSA PRIVATE", "PRIVATE")), "");
        assert!(load(&stranger, &key).contains("does not match"));
        let encrypted = pki.openssl("pkey -in key -aes128 -passout pass:secret", &[]);
        assert!(load(&certificate, &encrypted).contains("encrypted"));
    }
}

/// `cause` is empty for a chain that is valid for `db.corp.test`.
fn assert_verdict(chain: &[&Identity], trusted: &Identity, cause: &str) {
    let [full, chain_only, off] = verdicts(chain, trusted, "db.corp.test");
    assert!(full.contains(cause) && full.is_empty() == cause.is_empty(), "{cause:?}: {full:?}");
    assert_eq!((chain_only.is_empty(), off.as_str()), (cause.is_empty(), ""));
}

/// The errors with full verification, without the name, and without any.
fn verdicts(chain: &[&Identity], trusted: &Identity, host: &str) -> [String; 3] {
    [(false, false), (true, false), (false, true)].map(|(skip_host_name, skip_verify)| {
        let tls = TlsOptions { skip_host_name, skip_verify, ..trusting(&trusted.certificate, "") };
        handshake(chain, &tls, host)
    })
}

/// The client's error, which is empty on success. Both TLS versions must agree.
fn handshake(chain: &[&Identity], tls: &TlsOptions, host: &str) -> String {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivateKeyDer::from_pem_slice(chain[0].key.as_bytes()).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let own = CertifiedKey::new(chain.iter().map(|one| one.der()).collect(), key);
    let server =
        ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
    let server = server.unwrap().with_no_client_auth();
    let server = Arc::new(server.with_cert_resolver(Arc::new(SingleCertAndKey::from(own))));
    let [old, new] = [&TLS12, &TLS13].map(|version| {
        let config = TlsClientOptions { tls, versions: &[version] }.build().unwrap();
        let name = ServerName::try_from(host.to_owned()).unwrap();
        let mut client = ClientConnection::new(config, name).unwrap();
        let mut server = ServerConnection::new(server.clone()).unwrap();
        while client.is_handshaking() {
            let (mut there, mut back) = (Vec::new(), Vec::new());
            client.write_tls(&mut there).unwrap();
            server.read_tls(&mut &there[..]).unwrap();
            server.process_new_packets().unwrap();
            server.write_tls(&mut back).unwrap();
            let mut unread = &back[..];
            while !unread.is_empty() {
                client.read_tls(&mut unread).unwrap();
                if let Err(error) = client.process_new_packets() {
                    return error.to_string();
                }
            }
        }
        String::new()
    });
    assert_eq!(old.is_empty(), new.is_empty(), "{old:?} {new:?}");
    new
}

struct Pki {
    directory: tempfile::TempDir,
    issued: u32,
}

impl Pki {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), issued: 0 }
    }

    /// Self-signed without an `issuer`, and version 1 without `extensions`. In those, `;` separates
    /// lines and `|` stands for OpenSSL's `;`.
    fn issue(&mut self, issuer: Option<&Identity>, extensions: &str, options: &str) -> Identity {
        self.issued += 1;
        let key = KeyPair::generate().unwrap();
        let request = CertificateParams::default().serialize_request(&key).unwrap().pem().unwrap();
        let (key, lines) = (key.serialize_pem(), extensions.replace(';', "\n").replace('|', ";"));
        let mut command = format!("x509 -req -in request -subj /CN={} {options}", self.issued);
        let mut files = vec![("request", &*request), ("key", &*key), ("extensions", &*lines)];
        if let Some(issuer) = issuer {
            files.extend([("ca", &*issuer.certificate), ("ca.key", &*issuer.key)]);
        }
        command += if issuer.is_some() { " -CA ca -CAkey ca.key" } else { " -signkey key" };
        command += if extensions.is_empty() { "" } else { " -extfile extensions" };
        Identity { certificate: self.openssl(&command, &files), key }
    }

    fn openssl(&self, arguments: &str, files: &[(&str, &str)]) -> String {
        for (name, content) in files {
            std::fs::write(self.directory.path().join(name), content).unwrap();
        }
        let mut command = Command::new(program("openssl"));
        command.current_dir(&self.directory).args(arguments.split_whitespace());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}
