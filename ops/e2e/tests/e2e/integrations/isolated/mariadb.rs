//! MariaDB encrypts its tables with a key that its key management plugin reads from Conclave.

use std::process::Command;

use conclave_e2e::run;
use conclave_testkit::{Service, program, wait_until};
use serde_json::json;

use super::{Machine, commands};
use crate::integrations::example;

#[test]
#[ignore = "compatibility: needs mariadbd and its key management plugin"]
fn an_encrypted_table_survives_restarts_and_key_rotations() {
    let [install, ..] = ["mariadb-install-db", "hashicorp_key_management.so"].map(program);
    Machine::run(|machine| {
        let setup = commands("MariaDB");
        let token = machine.administer(&setup);
        machine.write("my.cnf", &example("mariadb/encryption.cnf").replace("TOKEN", &token));
        let mut install = machine.command(&install);
        install.arg("--no-defaults").args(files(machine));
        run(install.arg("--auth-root-authentication-method=normal"));
        let start = || Service::start(&mut server(machine), PORT, &machine.path("mariadb.log"));
        let query = |statements| run(&mut client(machine, statements));

        let mut mariadb = start();
        query(
            "CREATE TABLE test.notes (note TEXT); INSERT INTO test.notes VALUES ('in the clear')",
        );
        query("FLUSH TABLES test.notes FOR EXPORT");
        let table = std::fs::read(machine.path("data/test/notes.ibd")).unwrap();
        assert!(!String::from_utf8_lossy(&table).contains("in the clear"));

        // More rotations than a KV mount keeps versions by default.
        let rotation = setup.lines().find(|line| line.contains("kv put")).unwrap();
        // A rotation that gets no random bytes stores no version.
        machine.administer(&format!("{} || true", rotation.replace("/32", "/none")));
        for (rotations, version) in [(0, "1"), (11, "12"), (0, "12")] {
            drop(mariadb);
            machine.administer(&format!("{rotation}\n").repeat(rotations));
            mariadb = start();
            assert_eq!(query("SELECT note FROM test.notes"), "in the clear");
            wait_until("the table's re-encryption", || query(KEY_VERSION) == version);
        }

        drop(mariadb);
        machine.cluster.api().post("auth/token/revoke", json!({"token": token}));
        let refused = server(machine).output().unwrap();
        let log = String::from_utf8_lossy(&refused.stderr);
        assert!(!refused.status.success() && log.contains("403"), "{log}");
    });
}

fn server(machine: &Machine) -> Command {
    let mut server = machine.command(program("mariadbd"));
    server.arg(format!("--defaults-file={}", machine.path("my.cnf").display()));
    server.args(files(machine)).args(["--bind-address=127.0.0.1", "--socket=socket"]);
    server
}

fn client(machine: &Machine, statements: &str) -> Command {
    let mut client = machine.command(program("mariadb"));
    client.args(["--no-defaults", "--host=127.0.0.1", "--user=root", "-Ne", statements]);
    client
}

fn files(machine: &Machine) -> [String; 2] {
    [format!("--datadir={}", machine.path("data").display()), "--innodb-log-file-size=4M".into()]
}

/// The oldest key version among the table's pages, once no re-encryption is running.
const KEY_VERSION: &str = "SELECT min_key_version FROM information_schema.innodb_tablespaces_encryption \
                           WHERE name = 'test/notes' AND NOT rotating_or_flushing";

const PORT: u16 = 3306;
