//! Go-style flags, with the real command tree.

use crate::flags::Count;

fn rewritten(line: &str) -> String {
    let rewritten = crate::testing::arguments(line);
    rewritten
        .iter()
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn long_flags_get_a_second_dash() {
    assert_eq!(
        rewritten("conclave kv get -field=a -format json --mount=s -h x"),
        "conclave kv get --field=a --format=json --mount=s -h x"
    );
    assert_eq!(rewritten("conclave kv put a -"), "conclave kv put a -");
    assert_eq!(rewritten("conclave kv put -cas=1 a k=-v"), "conclave kv put --cas=1 a k=-v");
    assert_eq!(rewritten("conclave x -- -field=a"), "conclave x -- -field=a");
    assert_eq!(rewritten("-odd version"), "-odd version");
}

#[test]
fn a_boolean_flag_accepts_a_value() {
    assert_eq!(
        rewritten("vault token create -orphan=true -no-default-policy=false -renewable=false"),
        "vault token create --orphan --renewable=false"
    );
    assert_eq!(rewritten("vault kv get -field=true a"), "vault kv get --field=true a");
    assert_eq!(rewritten("vault write -force=1 a --force=f"), "vault write a");
    assert_eq!(rewritten("vault token create -orphan -orphan=false"), "vault token create");
    assert_eq!(rewritten("vault write -force=f -force a"), "vault write --force a");
    assert_eq!(rewritten("vault lease revoke -prefix=1 a"), "vault lease revoke --prefix a");
}

#[test]
fn flag_values_are_not_rewritten() {
    assert_eq!(
        rewritten("vault secrets enable -description -xy -ns -- -local kv"),
        "vault secrets enable --description=-xy --ns=-- --local kv"
    );
    assert_eq!(rewritten("vault kv get -field"), "vault kv get --field");
    assert_eq!(
        rewritten("vault token create -id -policy=default"),
        "vault token create --id --policy=default"
    );
}

#[test]
fn an_empty_value_omits_only_the_listed_flags() {
    assert_eq!(rewritten("vault kv get -ca-cert  -format= a"), "vault kv get a");
    assert_eq!(
        rewritten("vault token create -role= -policy= -namespace="),
        "vault token create --role= --policy= --namespace="
    );
}

#[test]
fn a_short_flag_accepts_an_equals_sign() {
    assert_eq!(rewritten("vault operator init -n=1 -t=1"), "vault operator init -n=1 -t=1");
    assert_eq!(rewritten("vault write -f=FALSE a -f=True"), "vault write a -f");
}

#[test]
fn minus_one_means_omitted_and_other_negative_counts_are_rejected() {
    let given = |text: &str| text.parse().map(Count::given).ok();
    assert_eq!(["-1", "0", "-2"].map(given), [Some(None), Some(Some(0)), None]);
}
