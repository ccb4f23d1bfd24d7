//! Wrong PINs, tokens that go away, and libraries that crash or hang.

use conclave_testkit::{SoftHsm, wait_until};
use serde_json::json;

use super::{P256, Site, path};

#[test]
#[ignore = "needs softhsm2-util"]
fn a_signature_is_one_operation_and_the_library_gets_no_credentials() {
    let site = Site::start();
    site.generate("key", "faulty");
    let mut variables = site.take_calls();
    variables.retain(|line| line.contains('='));
    variables.dedup();
    assert_eq!(variables, ["VENDOR_SETTING=marker"]);
    (0..20).for_each(|_| site.test("key").unwrap());
    // The node's probe may search for the key once meanwhile.
    let (signatures, others): (Vec<_>, _) =
        site.take_calls().into_iter().partition(|call| call == "C_SignInit");
    assert!(signatures.len() == 20 && others.len() <= 3, "{others:?}");
    assert!(!site.cluster.log().contains(SoftHsm::PIN), "the library printed it");
}

#[test]
#[ignore = "needs softhsm2-util"]
fn a_wrong_pin_is_tried_once() {
    let site = Site::start();
    let logins = || site.take_calls().iter().filter(|call| *call == "C_Login").count();
    site.generate("first", "faulty");
    logins();
    let wrong = site.fields("first", json!({"library": "faulty", "pin": "wrong-pin"}));
    assert_eq!((&*site.complaint("second", wrong), logins()), ("the token rejected 'pin'", 1));
    site.register("second", json!({"library": "faulty", "key_label": "first"}));

    // The PIN is changed on the token, which the next process notices.
    site.begin_fault("reject");
    site.begin_fault("crash");
    logins();
    site.fails("first", "crashed");
    site.end_fault("crash");
    std::thread::scope(|scope| {
        for name in ["first", "second"].repeat(8) {
            let site = &site;
            scope.spawn(move || site.test(name).unwrap_err());
        }
    });
    for child in site.cluster.nodes[0].children() {
        drop(conclave_testkit::signal(child, conclave_testkit::Signal::KILL));
    }
    site.end_fault("reject");
    site.fails("first", "the token rejected the PIN");
    site.fails("second", "the token rejected the PIN");
    assert_eq!(logins(), 1);

    site.begin_fault("final_try");
    let complaint = site.complaint("first", json!({"pin": "another-pin"}));
    assert!(complaint.contains("would lock the token") && logins() == 0, "{complaint}");
    site.end_fault("final_try");
    site.register("first", json!({"library": "faulty"}));
    assert!(!site.cluster.log().contains("-pin"));
}

#[test]
#[ignore = "needs softhsm2-util"]
fn a_removed_token_is_noticed_and_another_is_refused() {
    let site = Site::start();
    site.generate("signing", "softhsm");
    site.register("aes", json!({"mechanism": "0x1087", "allow_generate_key": true}));
    for names in [["signing", "aes"], ["aes", "signing"]] {
        site.token.remove();
        names.iter().for_each(|name| site.fails(name, "503 "));
        site.token.insert();
        names.iter().for_each(|name| wait_until("the token's return", || site.test(name).is_ok()));
    }

    // A search must not take a removed token for one without the key.
    site.token.remove();
    let fields = json!({"mechanism": "0x1041", "allow_generate_key": true});
    assert!(site.complaint("late", site.fields("signing", fields)).contains("do not work yet"));
    site.token.insert();
    site.test("late").unwrap();
    let public_key = |name| site.api.get(&path(name))["data"]["public_key"].clone();
    assert_eq!(public_key("late"), public_key("signing"));

    site.token.remove();
    SoftHsm::create(site.directory.path());
    site.import("signing", "01", P256);
    site.fails("signing", "pinned");
    site.fails("aes", "does not have the key");
}

#[test]
#[ignore = "needs softhsm2-util"]
fn a_library_that_crashes_or_hangs_affects_only_its_keys() {
    let site = Site::start();
    site.generate("healthy", "softhsm");
    site.register("key", json!({"library": "faulty", "key_label": "healthy"}));
    site.begin_fault("crash");
    site.fails("key", r#"the process of the PKCS#11 library "faulty" crashed (signal: 6"#);
    site.end_fault("crash");
    site.test("key").unwrap();

    site.take_calls();
    site.begin_fault("hang");
    std::thread::scope(|scope| {
        // The node's own deadline may pass first.
        let hanging = scope.spawn(|| site.fails("key", "respond"));
        wait_until("the call to hang", || site.take_calls().contains(&"C_SignInit".into()));
        site.test("healthy").unwrap();
        assert!(!hanging.is_finished());
    });
    site.end_fault("hang");
    let hung = r#"conclave_child_process_failures_total{kind="pkcs11",reason="hung"} 1"#;
    wait_until("the process to end", || site.api.metrics().contains(hung));
    site.test("key").unwrap();

    site.api.post("sys/seal", json!({}));
    wait_until("the processes to end", || site.cluster.nodes[0].children().is_empty());
}
