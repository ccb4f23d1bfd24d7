//! An OpenLDAP server with a few users and groups.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::programs::run;
use crate::{Service, free_port, program, wait_for};

/// A running `slapd`. Below [`Slapd::USERS`] are `alice` (in the groups `Engineers` and `ops`), `bob`,
/// `app`, `shared1`, `shared2` and [`Slapd::ODD_USER`] (in `R&D, (all)`), named by `cn`.
///
/// Like Active Directory, it accepts a bind with an empty password, and refuses a password that is
/// short or was used before. A search that is not paged returns at most two entries.
pub struct Slapd {
    /// The `ldap://` URL, which supports StartTLS.
    pub url: String,
    /// The `ldaps://` URL.
    pub tls_url: String,
    /// The self-signed certificate, in PEM.
    pub certificate: String,
    /// The process.
    pub service: Service,
}

impl Slapd {
    /// An account that may change every entry.
    pub const ADMIN: &str = "cn=admin,ou=users,dc=example,dc=org";
    /// The initial password of every account.
    pub const PASSWORD: &str = "initial password";
    /// The parent of the users.
    pub const USERS: &str = "ou=users,dc=example,dc=org";
    /// The parent of the groups.
    pub const GROUPS: &str = "ou=groups,dc=example,dc=org";
    /// A user whose name needs escaping in filters and in DNs.
    pub const ODD_USER: &str = r"zoë, (*)\2a";

    /// Starts a server with its files in a new subdirectory of `parent`.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(parent: &Path) -> Self {
        let directory = parent.join("slapd");
        fs::create_dir(&directory).expect("the directory is created");
        fs::write(directory.join("slapd.conf"), CONFIG).expect("the configuration is written");
        fs::write(directory.join("seed.ldif"), entries()).expect("the entries are written");
        let command = |name, arguments: &str| {
            let mut command = Command::new(program(name));
            command.current_dir(&directory).args(arguments.split(' '));
            command
        };
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=slapd \
                       -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem";
        run(&mut command("openssl", request)).expect("a certificate is created");
        run(&mut command("slapadd", "-q -f slapd.conf -l seed.ldif")).expect("the entries load");
        let port = free_port();
        let tls_port = wait_for("a second port", || Some(free_port()).filter(|free| *free != port));
        let url = format!("ldap://127.0.0.1:{port}");
        let tls_url = format!("ldaps://127.0.0.1:{tls_port}");
        let mut slapd = command("slapd", "-d none -f slapd.conf -h");
        slapd.arg(format!("{tls_url} {url}"));
        let service = Service::start(&mut slapd, port, &directory.join("slapd.log"));
        let certificate = fs::read_to_string(directory.join("cert.pem")).expect("a certificate");
        Self { url, tls_url, certificate, service }
    }

    /// The fields that configure an LDAP auth method or secrets engine for this server.
    pub fn config<T: FromIterator<(&'static str, String)>>(&self) -> T {
        let fields = [
            ("url", self.url.as_str()),
            ("binddn", Self::ADMIN),
            ("bindpass", Self::PASSWORD),
            ("userdn", Self::USERS),
            ("groupdn", Self::GROUPS),
        ];
        fields.into_iter().map(|(name, value)| (name, value.to_owned())).collect()
    }

    /// Whether OpenLDAP's own client can bind as a user.
    ///
    /// # Panics
    /// If it fails for another reason than invalid credentials.
    pub fn accepts(&self, user: &str, password: &str) -> bool {
        assert!(!password.is_empty(), "an empty password proves nothing");
        let dn = format!("cn={user},{}", Self::USERS);
        let mut client = Command::new(program("ldapwhoami"));
        client.args(["-x", "-H", &self.url, "-D", &dn, "-w", password]);
        let output = client.output().expect("ldapwhoami starts");
        assert!(matches!(output.status.code(), Some(0 | 49)), "{output:?}");
        output.status.success()
    }
}

fn entries() -> String {
    let (users, password) = (Slapd::USERS, Slapd::PASSWORD);
    let plain = ["admin", "alice", "bob", "app", "shared1", "shared2"].map(|name| (name, name));
    let names = plain.into_iter().chain([(r"zoë\2c (*)\5c2a", Slapd::ODD_USER)]);
    let people = names.map(|(rdn, cn)| {
        format!(
            "\ndn: cn={rdn},{users}\nobjectClass: person\nobjectClass: extensibleObject\n\
             cn: {cn}\nsn: Test\nuserPassword: {password}\n\
             userPrincipalName: {cn}@example.org\nsAMAccountName: sam-{cn}\n"
        )
    });
    TREE.to_owned() + &people.collect::<String>()
}

const CONFIG: &str = "\
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
attributetype ( 1.2.840.113556.1.4.656 NAME 'userPrincipalName' SUP name )
attributetype ( 1.2.840.113556.1.4.221 NAME 'sAMAccountName' SUP name )
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
loglevel 0
allow bind_anon_dn
sizelimit size=2 size.prtotal=unlimited
TLSCertificateFile cert.pem
TLSCertificateKeyFile key.pem
database mdb
directory .
dbnosync
suffix dc=example,dc=org
rootdn cn=root,dc=example,dc=org
access to attrs=userPassword by dn=cn=admin,ou=users,dc=example,dc=org write by * auth
access to * by dn=cn=admin,ou=users,dc=example,dc=org write by * read
overlay ppolicy
ppolicy_default ou=users,dc=example,dc=org
";

const TREE: &str = r"dn: dc=example,dc=org
objectClass: domain
dc: example

dn: ou=users,dc=example,dc=org
objectClass: organizationalUnit
objectClass: pwdPolicy
ou: users
pwdAttribute: 2.5.4.35
pwdInHistory: 5
pwdCheckQuality: 1
pwdMinLength: 8

dn: ou=groups,dc=example,dc=org
objectClass: organizationalUnit
ou: groups

dn: cn=Engineers,ou=groups,dc=example,dc=org
objectClass: groupOfNames
cn: Engineers
member: cn=alice,ou=users,dc=example,dc=org

dn: cn=ops,ou=groups,dc=example,dc=org
objectClass: posixGroup
cn: ops
gidNumber: 1000
memberUid: alice

dn: cn=R&D\2c (all),ou=groups,dc=example,dc=org
objectClass: groupOfNames
cn: R&D, (all)
member: cn=zoë\2c (*)\5c2a,ou=users,dc=example,dc=org
";
