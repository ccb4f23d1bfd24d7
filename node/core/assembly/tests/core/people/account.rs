//! One's own password and second factor.

use serde_json::json;

use super::{PASSWORD, Team, refused, token};

#[test]
fn a_password_change_needs_the_current_one_and_counts_guesses() {
    let (team, new) = (Team::new("team/"), "a different password");
    let ben = team.join("ben", "group:dev");
    let change = |old: &str, new: &str| {
        team.post(&ben, "sys/account/password", json!({"current_password": old, "password": new}))
    };
    refused(change(PASSWORD, "x"), "at least 12");
    change(PASSWORD, new).unwrap();
    team.log_in("ben", new).unwrap();
    for _ in 0..5 {
        refused(change(PASSWORD, new), "is wrong");
    }
    refused(change(new, PASSWORD), "too many");
    team.policy("dev", &[("auth/userpass/*", "deny")]);
    refused(change(new, PASSWORD), "permission denied");
}

#[test]
fn a_second_factor_is_verified_before_it_is_enforced_or_changed() {
    let team = Team::new("team/");
    let ben = team.join("ben", "group:dev");
    let secret =
        &team.post(&ben, "sys/account/second-factor/generate", json!({})).unwrap()["secret"];
    let send = |route: &str, new: &str, current: &str| {
        let body = json!({"current_password": PASSWORD, "current_code": current, "totp_secret": secret, "totp_code": new});
        team.post(&ben, &format!("sys/account/second-factor/{route}"), body)
    };
    let needs_code = || token(team.log_in("ben", PASSWORD)).is_empty();
    refused(send("enable", "1", ""), "the code is wrong");
    assert!(!needs_code());
    send("enable", &team.next_code(secret), "").unwrap();
    refused(send("enable", &team.next_code(secret), ""), "current code");
    refused(send("disable", "", "1"), "current code");
    assert!(needs_code());
    send("disable", "", &team.next_code(secret)).unwrap();
    assert!(!needs_code());

    let rule = json!({"mfa_method_ids": team.bench.keys("team/identity/mfa/method"), "auth_method_types": "userpass"});
    team.write("identity/mfa/login-enforcement/all", rule).unwrap();
    send("enable", &team.next_code(secret), "").unwrap();
    refused(send("disable", "", &team.next_code(secret)), "requires");
    team.bench.delete("team/identity/mfa/login-enforcement/all").unwrap();
    assert!(needs_code());
    let pending = team.log_in("ben", PASSWORD).unwrap();
    team.remove("ben").unwrap();
    team.join("ben", "group:dev");
    refused(team.validate(&pending, &team.next_code(secret)), "permission denied");
}

#[test]
fn any_token_reads_its_own_paths() {
    let team = Team::new("team/");
    for mut settings in
        [json!({"no_default_policy": true}), json!({"type": "batch"}), json!({"num_uses": 1})]
    {
        settings["policies"] = "dev".into();
        let token = token(team.write("auth/token/create", settings));
        let paths = &team.get(&token, "sys/account").unwrap()["paths"];
        assert_eq!(paths, &json!([{"path": "secret/data/dev", "capabilities": ["read"]}]));
        assert_eq!(team.readable(&token), ["dev"]);
    }
    assert_eq!(team.get(&team.bench.root_token, "sys/account").unwrap()["administrator"], true);
}
