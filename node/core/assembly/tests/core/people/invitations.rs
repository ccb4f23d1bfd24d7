//! What an invitation allows, and what ends it.

use conclave_core::testing::parsed;
use conclave_core::{Operation, Wrap, WrapFormat};
use serde_json::json;

use super::{PASSWORD, Team, refused, text, token};

#[test]
fn only_a_successful_acceptance_spends_an_invitation() {
    let team = Team::new("");
    let invitation = team.invite("Anna", json!({"roles": "admin"})).unwrap();
    let shown = team.post("", "sys/invitation/lookup", json!({"token": invitation})).unwrap();
    for weak in
        ["", "short", "annaannaanna1", "aaaaaaaaaaaa", " correct horse", &PASSWORD.repeat(4)]
    {
        refused(team.accept(&invitation, weak), "the password");
    }
    let secret = &shown["totp"]["secret"];
    let accept = |code: &str| {
        team.post("", "sys/invitation/accept", json!({"token": invitation, "password": PASSWORD, "totp_secret": secret, "totp_code": code}))
    };
    refused(accept("1"), "the code is wrong");
    assert!(team.log_in("anna", PASSWORD).is_err() && team.log_in("anna", &invitation).is_err());
    let code = team.next_code(secret);
    accept(&code).unwrap();
    refused(accept(&code), "not valid");
    let session = token(team.validate(&team.log_in("anna", PASSWORD).unwrap(), &code));
    assert_eq!(team.readable(&session), ["dev", "prod"]);
    let review = team.write("sys/access/what-can", json!({"entity": "anna"})).unwrap().to_string();
    assert!(review.contains(r#""subscribe_event_types":["*"]"#), "{review}");

    let pending = team.log_in("anna", PASSWORD).unwrap();
    let again = team.invite("anna", json!({"reset": true})).unwrap();
    assert!(team.readable(&session).is_empty());
    assert!(team.validate(&pending, &team.next_code(secret)).is_err());
    refused(team.accept(&again, PASSWORD), "second factor is required");
}

#[test]
fn wrapping_the_same_contents_makes_no_invitation() {
    let team = Team::new("");
    let invitation = team.invite("anna", json!({})).unwrap();
    let contents = team.post(&invitation, "sys/wrapping/unwrap", json!({})).unwrap();
    let mut request = team.bench.json_request(Operation::Write, "sys/wrapping/wrap", &contents);
    request.wrap = Some(Wrap { ttl_ms: 60_000, format: WrapFormat::Token });
    let copy = parsed(team.bench.send(&request).unwrap().wrap_info);
    team.write(
        "identity/entity/name/anna",
        json!({"metadata": {"conclave_invitation": copy["accessor"]}}),
    )
    .unwrap();
    for token in [text(&copy["token"]), invitation, team.bench.root_token.clone(), String::new()] {
        refused(team.accept(&token, PASSWORD), "not valid");
    }
}

#[test]
fn an_invitation_outlives_its_makers_session_but_no_leak_or_removal() {
    for ending in [
        "auth/token/revoke",
        "sys/access/leak/revoke",
        "sys/people/anna/remove",
        "auth/userpass/users/ben/password",
    ] {
        let team = Team::new("team/");
        let anna = team.join("anna", "admin");
        let invitation = team.post(&anna, "sys/people/ben/invite", json!({})).unwrap();
        team.write(ending, json!({"token": anna, "force": true, "password": "x"})).unwrap();
        let accepted = team.accept(&text(&invitation["token"]), PASSWORD);
        assert_eq!(accepted.is_ok(), ending == "auth/token/revoke", "{ending}");
    }
}

#[test]
fn a_removal_ends_invitations_to_child_namespaces() {
    let team = Team::new("");
    let made =
        team.post(&team.join("anna", "admin"), "team/sys/people/ben/invite", json!({})).unwrap();
    let look_up = || team.post("", "team/sys/invitation/lookup", json!({"token": made["token"]}));
    look_up().unwrap();
    team.write("sys/people/anna/remove", json!({"force": true})).unwrap();
    refused(look_up(), "not valid");
}

#[test]
fn an_inviter_gives_no_more_than_their_policies_allow() {
    let team = Team::new("");
    let anna = team.join("anna", "admin");
    let rules = [
        ("sys/people/*", "read"),
        ("identity/entity*", "update"),
        ("auth/userpass/users/dev-*", "create update"),
        ("identity/group/name/dev", "patch"),
    ];
    team.policy("inviter", &rules);
    let inviter = team.bench.create_token(&json!({"policies": "inviter"}));
    let invite = |name: &str, body| team.post(&inviter, &format!("sys/people/{name}/invite"), body);
    refused(invite("dev-a", json!({"roles": "admin"})), "permission denied");
    refused(invite("anna", json!({"reset": true})), "permission denied");
    assert_eq!(team.readable(&anna).len(), 2);
    let invitation = invite("dev-a", json!({"roles": "group:dev"})).unwrap();
    assert_eq!(invitation["roles"], json!(["group:dev"]));

    let method = team.write("identity/mfa/method/totp", json!({"issuer": "a"})).unwrap();
    let rule = json!({"mfa_method_ids": method["method_id"], "auth_method_types": "userpass"});
    team.write("identity/mfa/login-enforcement/all", rule).unwrap();
    refused(team.accept(&text(&invitation["token"]), PASSWORD), "admin-generate");
    refused(invite("dev-b", json!({})), "admin-generate");

    let plain = team.bench.create_token(&json!({"policies": "dev"}));
    for route in ["anna/invite", "anna/roles", "anna/remove", "anna/unblock", "nobody/remove"] {
        let body = json!({"add": "admin", "dry_run": true});
        refused(team.post(&plain, &format!("sys/people/{route}"), body), "permission denied");
    }
}

#[test]
fn a_mistake_creates_nothing() {
    let team = Team::new("");
    let before = team.bench.commits();
    for role in
        ["admins", "shop:read", "group:ops", "group:", "policy:ops", "policy:", "policy:root"]
    {
        conclave_core::testing::assert_invalid(team.invite("ben", json!({"roles": role})));
    }
    for name in ["b n", "bén", "entity_1", "userpass:ben", &"b".repeat(129)] {
        refused(team.invite(name, json!({})), "a name has");
    }
    refused(team.invite("ben", json!({"reset": true})), "no person");
    assert_eq!(team.bench.commits(), before);
}
