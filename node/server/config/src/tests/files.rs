//! Loading several files and directories.

use super::*;

const STORAGE: &str = "storage \"raft\" { path = \"data\" node_id = \"n\" }";

fn directory(files: &[(&str, &str)]) -> tempfile::TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    for (name, text) in files {
        let path = directory.path().join(name);
        std::fs::create_dir_all(path.parent().expect("it has one")).expect("writable");
        std::fs::write(path, text).expect("writable");
    }
    directory
}

#[test]
fn later_files_replace_scalars_and_single_blocks_and_add_listeners() {
    let directory = directory(&[
        ("a.hcl", "log_level = \"warn\"\nlistener \"tcp\" { address = \"127.0.0.1:8200\" }"),
        ("b.json", r#"{"log_level": "error", "cluster_name": "b"}"#),
        ("c.hcl", "listener \"tcp\" { address = \"127.0.0.1:8300\" }"),
        ("d.hcl", STORAGE),
        ("sub/e.hcl", "storage \"raft\" { path = \"other\" node_id = \"e\" }"),
    ]);
    let one = load(&[directory.path().to_owned()]).expect("valid together");
    assert_eq!(one.log_level, LogLevel::Error);
    assert_eq!(one.cluster_name, "b");
    let addresses: Vec<_> = one.listeners.iter().map(|one| one.address.to_string()).collect();
    assert_eq!(addresses, ["127.0.0.1:8200", "127.0.0.1:8300"]);
    assert_eq!(one.storage.path, directory.path().join("data"), "the directory below is not read");
    let more = load(&[directory.path().to_owned(), directory.path().join("sub/e.hcl")]);
    let more = more.expect("valid together");
    assert_eq!(more.storage.path, directory.path().join("sub/other"), "from its own directory");
    assert_eq!(more.storage.node_name.as_str(), "e");
}

#[test]
fn editor_temporary_files_are_ignored() {
    let directory = directory(&[
        ("a.hcl", STORAGE),
        ("b.hcl", "listener \"tcp\" {}"),
        (".a.hcl", "{"),
        ("#a.hcl", "{"),
        ("a.hcl~", "{"),
        ("readme.txt", "{"),
    ]);
    load(&[directory.path().to_owned()]).expect("the others are not read");
}

#[test]
fn errors_name_the_file() {
    let directory =
        directory(&[("a.hcl", STORAGE), ("b.hcl", "listener \"tcp\" {\n  adress = \"x\"\n}")]);
    let file = directory.path().join("b.hcl");
    let error = load(&[directory.path().to_owned()]).expect_err("a key is misspelled").to_string();
    let expected = "unknown key `listener.tcp.adress`; did you mean `address`?";
    assert_eq!(error, format!("{}:2:3: {expected}", file.display()));
    let error = load(&[directory.path().join("a.hcl")]).expect_err("no listener").to_string();
    let expected = "`listener` is missing; set it to a block `listener \"tcp\"` with an `address`";
    assert_eq!(error, format!("{}: {expected}", directory.path().join("a.hcl").display()));
}

#[test]
fn a_directory_without_configuration_files_is_an_error() {
    let directory = directory(&[("readme.txt", "")]);
    let error = load(&[directory.path().to_owned()]).expect_err("nothing there").to_string();
    assert!(error.contains("the directory contains no .hcl or .json file"), "{error}");
}

#[test]
fn an_empty_directory_and_a_file_named_twice_add_nothing() {
    let (empty, full) = (directory(&[]), directory(&[("a.json", MINIMAL)]));
    let paths = [empty.path().to_owned(), full.path().to_owned(), full.path().join("./a.json")];
    assert_eq!(load(&paths).expect("valid").listeners.len(), 1);
}

#[test]
fn windows_encodings_and_line_endings_are_accepted() {
    let hcl = format!("# Zürich\nlistener \"tcp\" {{}}\n{STORAGE}\n");
    let directory = directory(&[]);
    let load = |bytes: &[u8]| {
        let file = directory.path().join("node.hcl");
        std::fs::write(&file, bytes).expect("writable");
        load(&[file]).expect("valid")
    };
    for text in [hcl.as_str(), MINIMAL] {
        let crlf = text.replace('\n', "\r\n");
        let marked = format!("\u{feff}{crlf}");
        for saved in [
            marked.clone().into_bytes(),
            marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            crlf.chars().map(|c| u8::try_from(c).expect("Latin-1")).collect(),
        ] {
            assert_eq!(load(&saved), load(text.as_bytes()));
        }
    }
}

#[test]
fn a_file_overrides_the_emulation_that_the_name_vault_implies() {
    let file = tempfile::Builder::new().suffix(".hcl").tempfile().unwrap();
    let mut as_vault = Overrides::default();
    as_vault.emulate_vault();
    for (line, expected) in [
        ("", [false, true]),
        ("emulate_vault = true", [true, true]),
        ("emulate_vault = false", [false, false]),
    ] {
        let text = format!("listener \"tcp\" {{}}\nstorage \"inmem\" {{}}\n{line}");
        std::fs::write(&file, text).unwrap();
        let load = |overrides: &Overrides| NodeConfig::load(&[file.path().into()], overrides);
        let actual = [&Overrides::default(), &as_vault].map(|it| load(it).unwrap().emulate_vault);
        assert_eq!(actual, expected, "{line}");
    }
}
