//! Whom a relay connects.

use super::*;
use crate::relay::open_tunnel;

#[tokio::test]
async fn a_relay_connects_only_two_members_over_a_link_that_it_has() {
    let (relay, server) = (serve(host()).await, serve(host()).await);
    let (member, pin) = (relay.member(2), server.identity.pin());
    let stranger = TonicTransport::new(make_identity("stranger"), system::ports());
    let is_relayed = async |caller: &TonicTransport| {
        let _connected = vote(caller, &relay.target(), 2).await;
        let neighbor = caller.neighbors().remove(0);
        let target = v1::RelayTarget { spki_pin: pin.as_bytes().to_vec().into() };
        let is_open = open_tunnel(&neighbor.route, target.clone()).await.is_ok();
        assert_eq!(neighbor.check(target).await.is_ok(), is_open);
        is_open
    };
    let onward = relay.host.transport.get_or_init(|| server.member(3));
    relay.host.members.lock().expect("no panic").insert(pin, 4);
    onward.add_hint(&server.target(), server.address);
    assert!(!is_relayed(&member).await, "the target has not presented its key at that address");
    vote(onward, &server.target(), 3).await.expect("a reply");
    assert!(is_relayed(&member).await);
    assert!(!is_relayed(&stranger).await);
    relay.host.members.lock().expect("no panic").remove(&pin);
    assert!(!is_relayed(&member).await, "the target was removed");
}
