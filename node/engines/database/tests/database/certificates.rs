//! A certificate authority with a server and a client certificate.

use std::process::Command;

use conclave_testkit::program;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

/// All in PEM. The server's certificate is for 127.0.0.1, and not for `localhost`.
pub(crate) struct Certificates {
    pub(crate) ca: String,
    pub(crate) server: String,
    pub(crate) server_key: String,
    pub(crate) client: String,
    pub(crate) client_key: String,
}

impl Certificates {
    pub(crate) fn make() -> Self {
        let named = |name: &str| {
            let mut params = CertificateParams::new([name.to_owned()]).unwrap();
            params.distinguished_name.push(DnType::CommonName, name);
            params.distinguished_name.push(DnType::OrganizationName, name);
            (params, KeyPair::generate().unwrap())
        };
        let (mut params, key) = named("authority");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = Issuer::from_params(&params, &key);
        let sign = |name| {
            let (params, key) = named(name);
            (params.signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
        };
        let ((server, server_key), (client, client_key)) = (sign("127.0.0.1"), sign("admin"));
        Self { ca: params.self_signed(&key).unwrap().pem(), server, server_key, client, client_key }
    }

    /// The server's and the client's certificate are X.509 version 1, and so have no alternative names.
    pub(crate) fn make_version_1() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let openssl = |arguments: String| {
            let mut command = Command::new(program("openssl"));
            let output =
                command.current_dir(&directory).args(arguments.split(' ')).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        };
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
        openssl(format!("req -x509 {key} -subj /CN=ca -keyout ca.key -out ca"));
        for name in ["server", "admin"] {
            openssl(format!("req {key} -subj /CN={name} -keyout {name}.key -out request"));
            openssl(format!("x509 -req -in request -CA ca -CAkey ca.key -out {name}"));
        }
        let [ca, server, server_key, client, client_key] =
            ["ca", "server", "server.key", "admin", "admin.key"]
                .map(|name| std::fs::read_to_string(directory.path().join(name)).unwrap());
        Self { ca, server, server_key, client, client_key }
    }

    /// The files that a server needs, by name.
    pub(crate) fn files(&self) -> [(&'static str, &str); 3] {
        [("ca.crt", &self.ca), ("server.crt", &self.server), ("server.key", &self.server_key)]
    }
}
