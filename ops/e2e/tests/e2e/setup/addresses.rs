//! Addresses at which clients or other nodes may not reach the server.

use super::joining::wait_for_voters;
use super::machine::{Machine, notes, text};

#[test]
fn setup_and_verification_warn_of_an_address_that_needs_more() {
    let machine = Machine::new();
    let setup = format!("setup --admin a --address 192.0.2.1:{} --listen 127.0.0.1", machine.port);
    assert!(conclave_e2e::run(&mut machine.conclaved(&setup)).contains("Use its IP address"));
    for (host, warning) in [
        ("192.0.2.1", "only through a proxy"),
        ("typo.invalid", "does not resolve"),
        ("typo.invalid", "may not sign for typo.invalid"),
    ] {
        machine.edit_config("192.0.2.1", host);
        for mut command in [machine.conclaved("setup"), machine.verify()] {
            assert!(notes(&mut command).contains(warning), "{command:?}: {warning}");
        }
    }
    machine.edit_config("typo.invalid", "localhost");
    assert!(!notes(&mut machine.verify()).contains("api_addr"));
}

#[test]
fn nodes_connect_to_the_listening_port_if_clients_use_another() {
    let [first, second, proxy] = [(); 3].map(|()| Machine::new());
    let printed = first.set_up("--admin anna");
    let _first = first.start();
    let anna = first.accept(text(&printed["link"]));
    let flags = format!("--address 127.0.0.1:{} --listen 127.0.0.1:{}", proxy.port, second.port);
    let mut join = second.conclaved(&format!("setup --join {} {flags}", first.join_code()));
    assert!(notes(&mut join).contains(&format!("connect to 127.0.0.1:{}", second.port + 1)));
    let _second = second.start();
    wait_for_voters(&anna, 2);
}
