//! The engine against real MongoDB servers.

use std::process::Command;

use conclave_testkit::{Service, free_port, program, wait_for};
use mongodb::Client;
use mongodb::bson::{Document, doc};
use mongodb::options::{ClientOptions, Credential};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::certificates::Certificates;
use crate::mount::{issue, put, refusal};
use crate::scenarios::{self, Database};

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "compatibility: MongoDB is a large download"]
async fn mongodb() {
    let server = Mongodb::start(&[]);
    server.create_superuser();
    scenarios::run_all(&server).await;

    let mut mount = scenarios::configured(&server).await;
    let statement = r#"{"db": "shop", "roles": [{"role": "read"}]}"#;
    put(&mut mount, "roles/app", json!({"creation_statements": statement})).await;
    let user = issue(&mut mount, "app").await.unwrap();
    let query = doc! { "usersInfo": { "user": &user.name, "db": "shop" } };
    assert_eq!(server.count_users(query.clone()), 1);
    mount.revoke(&user.lease).await.unwrap();
    assert_eq!(server.count_users(query), 0);

    let Certificates { ca, client, client_key, .. } = &server.certificates;
    let identity = format!("{client}{client_key}");
    let tls = |ca: &str| json!({"tls_ca": ca, "tls_certificate_key": identity});
    refusal(&mut mount, "config/orders", tls(&Certificates::make().ca)).await;
    put(&mut mount, "config/orders", tls(ca)).await;
    put(&mut mount, "config/orders", json!({"write_concern": r#"{"w": 1, "j": true}"#})).await;
    issue(&mut mount, "app").await.unwrap();
    assert!(!mount.read("config/orders").await.unwrap().to_string().contains("PRIVATE KEY"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "compatibility: MongoDB is a large download"]
async fn a_mongodb_secondary_leads_to_the_primary() {
    let options = ["--replSet=set", "--keyFile=set.key"];
    let (primary, secondary) = (Mongodb::start(&options), Mongodb::start(&options));
    let members = [(0, &primary, 1), (1, &secondary, 0)].map(|(id, server, priority)| {
        doc! { "_id": id, "host": format!("127.0.0.1:{}", server.port), "priority": priority }
    });
    let set = doc! { "replSetInitiate": { "_id": "set", "members": members.to_vec() } };
    primary.run(None, set).unwrap();
    wait_for("an election", || {
        primary
            .run(None, doc! { "hello": 1 })
            .ok()?
            .get_bool("isWritablePrimary")
            .ok()
            .filter(|is| *is)
    });
    primary.create_superuser();
    // A new member counts for a majority write only after its initial sync.
    wait_for("a voting secondary", || {
        let status = secondary.run(SUPERUSER, doc! { "replSetGetStatus": 1 }).ok()?;
        (status.get_i32("writeMajorityCount").ok()? == 2).then_some(())
    });
    let mut mount = scenarios::configured(&primary).await;
    put(&mut mount, "config/orders", secondary.address()).await;
    let user = issue(&mut mount, "app").await.unwrap();
    assert!(primary.accepts(&user.name, &user.password));
    // A secondary can acknowledge a write before it has applied it.
    wait_for("the user at the secondary", || {
        secondary.accepts(&user.name, &user.password).then_some(())
    });
}

struct Mongodb {
    port: u16,
    certificates: Certificates,
    _service: Service,
    _directory: TempDir,
}

const SUPERUSER: Option<(&str, &str)> = Some(("root", "superuser"));

impl Mongodb {
    fn start(options: &[&str]) -> Self {
        use std::os::unix::fs::PermissionsExt as _;

        let (directory, certificates) = (tempfile::tempdir().unwrap(), Certificates::make());
        let pem = format!("{}{}", certificates.server, certificates.server_key);
        for (name, content) in
            [("ca.crt", &*certificates.ca), ("tls.pem", &pem), ("set.key", "shared")]
        {
            let path = directory.path().join(name);
            std::fs::write(&path, content).unwrap();
            std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o600)).unwrap();
        }
        let (port, mut command) = (free_port(), Command::new(program("mongod")));
        let common = format!(
            "--dbpath=. --bind_ip=127.0.0.1 --port={port} --nounixsocket --auth --tlsMode=allowTLS \
             --tlsCertificateKeyFile=tls.pem --tlsCAFile=ca.crt --wiredTigerCacheSizeGB=0.25"
        );
        command.current_dir(&directory).args(common.split(' ')).args(options);
        let _service = Service::start(&mut command, port, &directory.path().join("log"));
        Self { port, certificates, _service, _directory: directory }
    }

    fn create_superuser(&self) {
        self.run(None, doc! { "createUser": "root", "pwd": "superuser", "roles": ["root"] })
            .unwrap();
    }

    fn count_users(&self, query: Document) -> usize {
        self.run(SUPERUSER, query).unwrap().get_array("users").unwrap().len()
    }

    fn run(
        &self,
        login: Option<(&str, &str)>,
        command: Document,
    ) -> mongodb::error::Result<Document> {
        let work = async {
            let url = format!("mongodb://127.0.0.1:{}/?directConnection=true", self.port);
            let mut options = ClientOptions::parse(url).await?;
            options.credential = login.map(|(name, password)| {
                Credential::builder()
                    .username(name.to_owned())
                    .password(password.to_owned())
                    .build()
            });
            Client::with_options(options)?.database("admin").run_command(command).await
        };
        tokio::task::block_in_place(|| tokio::runtime::Handle::current().block_on(work))
    }
}

impl Database for Mongodb {
    fn address(&self) -> Value {
        let url =
            format!("mongodb://{{{{username}}}}:{{{{password}}}}@127.0.0.1:{}/admin", self.port);
        json!({"plugin_name": "mongodb-database-plugin", "connection_url": url})
    }

    fn creation(&self) -> Value {
        json!(
            r#"{ "db": "admin", "roles": [{ "role": "readWrite" }, {"role": "read", "db": "foo"}] }"#
        )
    }

    fn set_user(&self, name: &str, password: &str) {
        let verb = if self.has_user(name) { "updateUser" } else { "createUser" };
        self.run(SUPERUSER, doc! { verb: name, "pwd": password, "roles": ["root"] }).unwrap();
    }

    fn has_user(&self, name: &str) -> bool {
        self.count_users(doc! { "usersInfo": name }) == 1
    }

    fn accepts(&self, name: &str, password: &str) -> bool {
        self.run(Some((name, password)), doc! { "ping": 1 }).is_ok()
    }
}
