//! Key shares and root tokens that are encrypted to keys from gpg and decrypted by gpg.

use std::fs;
use std::os::unix::fs::symlink;

use conclave_testkit::program;

use super::Dev;

/// Stops the agent that gpg starts.
struct Keyring<'a>(&'a Dev);

impl<'a> Keyring<'a> {
    /// Creates the key NAME with an encryption subkey for each `(NAME, primary, subkey)`.
    fn with(dev: &'a Dev, keys: &[(&str, &str, &str)]) -> Self {
        let folder = dev.folder.path();
        symlink(program("gpg"), folder.join("gpg")).expect("linked");
        let keyring = Self(dev);
        dev.expect(&["mkdir -m 700 .gnupg; printf 'batch\\nquiet\\n' > .gnupg/gpg.conf"]);
        for (name, primary, subkey) in keys {
            dev.expect(&[
                &format!("{NEW} --quick-gen-key {name} {primary} sign,cert never"),
                &format!("{NEW} --quick-add-key {} {subkey} encr", fingerprint(name)),
                &format!("gpg --export ={name} > {name}"),
            ]);
        }
        keyring
    }
}

impl Drop for Keyring<'_> {
    fn drop(&mut self) {
        self.0.fault(&format!("{} --kill all", program("gpgconf").display()));
    }
}

fn fingerprint(name: &str) -> String {
    format!("$(gpg --with-colons -k ={name} | grep -m1 ^fpr | cut -d: -f10)")
}

const NEW: &str = "gpg --passphrase ''";
const DECRYPT: &str = "while read value; do echo $value | base64 -d | gpg -d; echo; done";

#[test]
#[ignore = "needs gpg"]
fn init_rekey_and_generate_root_encrypt_to_gpg_keys() {
    let dev = Dev::start_alone("node-1");
    let _keyring = Keyring::with(
        &dev,
        &[
            ("rsa", "rsa2048", "rsa3072"),
            ("ed", "ed25519", "cv25519"),
            ("p256", "nistp256", "nistp256"),
            ("p384", "nistp384", "nistp384"),
            ("p521", "nistp521", "nistp521"),
        ],
    );
    let as_root = "export VAULT_TOKEN=$(cat root);";
    let submit = |command: &str| {
        format!("for share in $(cat shares); do vault operator {command} $share; done")
    };
    let nonce = "sed -n 's/^Nonce *//p' > nonce";
    dev.expect(&[
        "gpg -a --comment 'a: b' --export =ed > ed.asc; base64 p256 > p256.b64",
        "gpg -a --export =p384 | sed 's/$/\\r/' | iconv -t UTF-16 > p384.asc",
        "vault operator init -n=5 -t=5 -pgp-keys=rsa,ed.asc,p256.b64,p384.asc,p521 \
         -root-token-pgp-key=ed > init",
        &format!("sed -n 's/^Unseal Key .: //p' init | {DECRYPT} > shares; wc -w < shares\n5"),
        &format!("sed -n 's/^Initial Root Token: //p' init | {DECRYPT} | tee root\nhvs."),
    ]);
    dev.wait_for(&format!("{as_root} vault token lookup\n[root]"));
    dev.expect(&[
        &format!("{as_root} vault operator rekey -init -backup\nwithout providing PGP keys\n[2]"),
        &format!("{as_root} vault operator rekey -init -pgp-keys=ed\ncount mismatch\n[2]"),
        &format!(
            "{as_root} vault operator rekey -init -n=2 -t=2 -pgp-keys=ed,rsa -backup | {nonce}"
        ),
        &format!("{as_root} vault operator rekey -status | grep -i {}", fingerprint("rsa")),
        &format!("{} > rekey", submit("rekey -nonce=$(cat nonce)")),
        &format!("{} > again", submit("rekey -nonce=$(cat nonce)")),
        &format!("sed -n 's/^Key .*value: //p' again | {DECRYPT} > fetched"),
        &format!("sed -n 's/^Key .*value: //p' rekey | tee encrypted | {DECRYPT} > shares"),
        "cmp shares fetched && wc -w < fetched\n2",
        &format!(
            "{as_root} vault operator rekey -backup-retrieve -format=json | grep -cFf encrypted\n2"
        ),
        "VAULT_TOKEN=other vault operator rekey -backup-retrieve\npermission denied\n[2]",
        &format!("{as_root} vault operator rekey -backup-delete\nSuccess!"),
        &format!("{as_root} vault operator rekey -backup-retrieve\nno backed-up keys found\n[2]"),
        &format!("{as_root} vault operator generate-root -init -pgp-key=p521 | {nonce}"),
        &format!("{} > made", submit("generate-root -nonce=$(cat nonce)")),
        &format!("sed -n 's/^Encoded Token *//p' made | {DECRYPT} | tee root\nhvs."),
        &format!("{as_root} vault operator seal\nSuccess!"),
        &format!("{}\nSealed                  false", submit("unseal")),
    ]);
}

#[test]
#[ignore = "needs gpg"]
fn a_bad_key_is_refused_before_anything_is_initialized() {
    let seal = r#"seal "static" { key_file = "seal.key" }"#;
    let mut dev = Dev::prepare("node-1");
    dev.node.configure_hcl("", seal).expect("configured");
    let line = "head -c 32 /dev/urandom | base64 > server/seal.key; chmod 600 server/seal.key; \
                exec vault server -config=server/node.hcl";
    dev.node.spawn(&mut super::shell(dev.folder.path(), line)).expect("there is a shell");
    dev.wait_for("vault operator init -status\n[2]");
    let keys = ["good", "other", "revoked"].map(|name| (name, "ed25519", "cv25519"));
    let _keyring = Keyring::with(&dev, &keys);
    let revocation = format!(".gnupg/openpgp-revocs.d/{}.rev", fingerprint("revoked"));
    dev.expect(&[
        &format!("{NEW} --quick-gen-key signer ed25519 sign never; gpg --export =signer > signer"),
        &format!("{NEW} --faked-system-time 20200101T000000 --quick-gen-key old future-default default 1d"),
        &format!("sed 's/^:-/-/' {revocation} | gpg --import; gpg --export =revoked > revoked"),
        "gpg --export =old > old; gpg --export-secret-keys =good > private; cat good other > two",
        "head -c 200 good > short; touch empty; echo 'not a key' > text",
    ]);
    let read = |name| fs::read(dev.folder.path().join(name)).expect("exported");
    let write = |name, bytes| fs::write(dev.folder.path().join(name), bytes).expect("written");
    // A subkey packet of 56 bytes for Curve25519, which another primary key has signed.
    let (mut damaged, other) = (read("good"), read("other"));
    let subkey =
        |key: &[u8]| key.windows(3).position(|head| head == [0xb8, 56, 4]).expect("a subkey");
    write("appended", [&read("signer")[..], &other[subkey(&other)..]].concat());
    let point = subkey(&damaged) + 30;
    damaged[point] ^= 1;
    write("damaged", damaged);
    for (file, cause) in [
        ("signer", "no valid RSA or ECDH encryption subkey\n[2]"),
        ("appended", "no valid RSA or ECDH encryption subkey\n[2]"),
        ("damaged", "no valid RSA or ECDH encryption subkey\n[2]"),
        ("old", "has expired\n[2]"),
        ("revoked", "is revoked\n[2]"),
        ("two", "several keys\n[2]"),
        ("short", "not an OpenPGP public key\n[2]"),
        ("text", "not an OpenPGP public key\n[2]"),
        ("private", "it is a private key\n[1]"),
        ("empty", "the file is empty\n[1]"),
        ("keybase:ada", "not supported\n[1]"),
    ] {
        let init = "vault operator init -recovery-shares=2 -recovery-threshold=2";
        dev.expect(&[
            &format!("{init} -recovery-pgp-keys=good,{file}\n{cause}"),
            &format!("{init} -root-token-pgp-key={file}\n{cause}"),
        ]);
    }
    dev.expect(&[
        "vault operator init -recovery-pgp-keys=good\ncount mismatch\n[2]",
        "vault operator init -status\nnot initialized\n[2]",
        "vault operator init -recovery-shares=1 -recovery-threshold=1 -recovery-pgp-keys=good > init",
        &format!("sed -n 's/^Recovery Key 1: //p' init | {DECRYPT} | grep -Ex '[0-9a-f]{{66}}'"),
    ]);
}
