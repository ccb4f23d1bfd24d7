use super::*;

/// The lines of the library `a`, which may use the library `b`.
fn lines(a: &str, b: &str) -> BTreeSet<String> {
    let libraries = [("a", a), ("b", b)].map(|(name, code)| parse(name, code).unwrap());
    Workspace::new(libraries.into()).public_items("a")
}

fn parse(name: &str, code: &str) -> anyhow::Result<Library> {
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, code)?;
    Library::parse(name, file.path())
}

/// What is reported if `a` was released as `before`.
fn violations(before: &str, after: &str, b: &str) -> Vec<String> {
    let list = String::from_iter(lines(before, "").iter().map(|line| format!("{line}\n")));
    assert!(!list.is_empty(), "{before}");
    compare(&list, &lines(after, b)).violations
}

#[test]
fn a_list_describes_each_item_at_its_public_path() {
    let code = "mod private {
            #[derive(Clone)] pub struct Key { pub name: std::string::String, bytes: Vec<u8> }
            impl Key { pub async fn load<'a>(&self, from: &'a [u8]) -> io::Result<Self> { 1 + } }
            impl Key { fn hidden() {} }
            impl From<Key> for Vec<u8> {}
            struct Row;
            impl From<Row> for Key {}
        }
        pub use private::Key;
        pub mod kinds { pub enum Kind { B(u8), A } pub use other::Foreign; }
        #[cfg(test)] pub fn only_in_tests() {}
        #[doc(hidden)] pub mod internal { pub fn for_siblings() {} }";
    let expected = [
        "Key impl Clone for Key",
        "Key impl From<Key> for Vec<u8>",
        "Key struct",
        "Key::load async fn<'a>(self: &Self, &'a [u8]) -> Result<Self>",
        "Key::name field: String",
        "kinds mod",
        "kinds::Foreign use",
        "kinds::Kind exhaustive enum { A, B }",
        "kinds::Kind::A variant",
        "kinds::Kind::B variant(u8)",
    ];
    assert_eq!(Vec::from_iter(lines(code, "")), expected);
}

#[test]
fn incompatible_changes_are_reported() {
    for (before, after) in [
        ("pub fn f() {}", "pub(crate) fn f() {}"),
        ("pub fn f(a: u8) {}", "pub fn f(a: u16) {}"),
        ("pub const fn f() {}", "pub fn f() {}"),
        ("pub struct S(u8); impl S { pub fn f() {} }", "pub struct S(u8);"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }"),
        ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, b: u8 }"),
        ("pub struct S { pub a: u8 }", "#[non_exhaustive] pub struct S { pub a: u8 }"),
        ("pub enum E { A }", "pub enum E { A, B }"),
        ("#[derive(Clone)] pub struct S;", "pub struct S;"),
        ("pub trait T { fn a(); }", "pub trait T { fn a(); fn b(); }"),
        ("pub trait T { fn a() {} }", "pub trait T { fn a(); }"),
        ("mod m { pub struct S; } pub use m::*;", "mod m { pub struct S; }"),
        ("pub fn f() {}", "#[doc(hidden)] pub mod internal { pub fn f() {} }"),
        ("macro_rules! error_codes { () => { A } }", "macro_rules! error_codes { () => { A, B } }"),
        ("oids! { A = 1, B = 2, }", "oids! { A = 1, }"),
        ("m! { pub struct S, R { a: u8 = 1, } }", "m! { pub struct S, R { b: u8 = 1, } }"),
        ("#[macro_export] macro_rules! m { () => {}; }", "macro_rules! m { () => {}; }"),
    ] {
        let found = violations(before, after, "");
        assert!(found.iter().any(|it| it.contains("removed or changed")), "{after}: {found:?}");
    }
}

#[test]
fn compatible_changes_are_accepted() {
    let sibling = "#[doc(hidden)] pub mod internal { pub struct S; impl S { pub fn f() {} } }";
    for (before, after) in [
        ("pub fn f(a: io::Error) {}", "pub fn f(mut b: std::io::Error,) { g() } pub fn g() {}"),
        ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: u8, pub c: u8, d: u8 }"),
        ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }"),
        ("#[derive(Clone)] pub struct S;", "pub struct S; impl Clone for S {}"),
        ("pub trait T { fn a(); }", "pub trait T { fn a(); fn b() {} }"),
        ("pin_project! { pub struct S<F> { a: F } }", "pin_project! { pub struct S<F> { b: F } }"),
        ("pub fn f() {}", "mod f { pub fn f() {} } pub use f::f;"),
        ("pub struct S; impl S { pub fn f() {} }", "pub use b::internal::S;"),
        ("pub struct S; impl S { pub fn f() {} }", "use b::internal as i; pub use i::*;"),
    ] {
        assert_eq!(violations(before, after, sibling), [""; 0], "{after}");
    }
}

#[test]
fn a_new_type_must_be_able_to_grow() {
    let new = |item| violations("pub fn f() {}", &format!("pub fn f() {{}} {item}"), "");
    for exhaustive in ["pub enum E { A }", "pub struct S { pub a: u8 }"] {
        assert!(new(exhaustive)[0].contains("#[non_exhaustive]"));
    }
    assert_eq!(new("#[non_exhaustive] pub enum E { A } pub struct S { a: u8 }"), [""; 0]);
}

#[test]
fn an_update_rewrites_only_the_new_lines() {
    let current = BTreeSet::from(["a fn()", "c fn(u8)"].map(String::from));
    let Comparison { violations, updated } = compare("a fn()\nb fn()\n+ c fn()\n", &current);
    assert_eq!(updated, "a fn()\nb fn()\n+ c fn(u8)\n");
    assert!(matches!(&violations[..], [only] if only.ends_with("was: b fn()")), "{violations:?}");
}

#[test]
fn a_changed_item_is_shown_in_both_forms_until_it_is_marked_as_compatible() {
    let current = BTreeSet::from(["a const fn()".to_owned()]);
    let found = compare("a fn()\n", &current).violations;
    assert!(found[0].ends_with("was: a fn()\n    now: a const fn()"), "{found:?}");
    let Comparison { violations, updated } = compare("~ a fn()\n", &current);
    assert_eq!((violations.len(), &*updated), (0, "+ a const fn()\n~ a fn()\n"));
}

#[test]
fn nothing_but_a_signature_can_be_marked_as_compatible() {
    for (released, now) in [
        ("a fn()", "b fn()"),
        ("a fn()", "a mod"),
        ("S impl Copy for S", "S struct"),
        ("S::f field: fn()", "S::f field: fn(u8)"),
        ("[feature] default enables a", "[feature] default"),
    ] {
        let found = compare(&format!("~ {released}\n"), &BTreeSet::from([now.into()])).violations;
        assert!(matches!(&found[..], [only] if !only.contains('~')), "{released}: {found:?}");
    }
}

#[test]
fn a_list_cannot_drop_a_line_of_the_release_or_call_it_new() {
    let release = BTreeSet::from(["a fn()", "b fn()", "c fn()", "d fn()"].map(String::from));
    let lost = unlisted("a fn()\n~ b fn()\n+ c fn()\n", &release);
    assert_eq!(Vec::from_iter(lost), ["c fn()", "d fn()"]);
}

#[test]
fn an_internal_module_must_be_hidden() {
    assert!(parse("a", "pub mod internal {}").is_err());
    assert!(parse("a", "mod internal {}").is_ok());
}
