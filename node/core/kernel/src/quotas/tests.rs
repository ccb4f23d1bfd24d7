use std::time::Duration;

use conclave_mount::Route;
use prost::Message;

use super::limiter::{Rate, Subject};
use super::*;
use crate::system_route::{Effect, SystemRoute, TokenRule};
use crate::testing::World;

fn quota(path: &str, rate: f64) -> RateQuota {
    RateQuota {
        name: path.into(),
        path: path.into(),
        rate,
        interval_ms: 1000,
        ..RateQuota::default()
    }
}

#[test]
fn golden_layout() {
    let quota = RateQuota {
        name: "n".into(),
        role: "r".into(),
        block_ms: 2,
        inheritable: true,
        excludes_children: true,
        fallback: Fallback { is_shared: true, rate: 0.0 },
        ..quota("p", 1.0)
    };
    let exempt_paths = Some(vec!["e".into()]);
    let quotas = RateQuotas {
        quotas: vec![RateQuota { path: "p".into(), ..quota }],
        shows_headers: true,
        exempt_paths,
        audits_refusals: true,
        absolute_exempt_paths: vec!["a".into()],
    };
    let (table, options) = quotas.clone().into_stored();
    assert_eq!(hex::encode(options.encode_to_vec()), "0a016112070a016e120208011a016e");
    assert_eq!(RateQuotas::from_stored(table.clone(), options), quotas);
    assert_eq!(
        hex::encode(table.encode_to_vec()),
        "0a190a016e1201701a017221000000000000f03f28e80730023801\
         10011a030a01652001"
            .replace(' ', "")
    );
}

#[test]
fn the_most_specific_quota_applies() {
    let role = RateQuota { role: "Bob".into(), ..quota("auth/userpass/", 1.0) };
    let quotas = vec![
        quota("", 1.0),
        quota("secret/", 1.0),
        quota("secret/data/*", 1.0),
        quota("secret/data/a/*", 1.0),
        quota("secret/data/a/b", 1.0),
        quota("auth/userpass/", 1.0),
        role,
    ];
    let table = RateQuotas { quotas, ..RateQuotas::default() };
    let rules = Rules::new(&table, 1, &Rules::default(), &routes());
    let find = |path, role| rules.find(path, role).map(|rule| rule.id & 0xffff);
    assert_eq!(find("sys/mounts", None), Some(0));
    assert_eq!(find("secretx/data", None), Some(0));
    assert_eq!(find("secret/metadata", None), Some(1));
    assert_eq!(
        find("secret/data/a", None),
        Some(2),
        "a secret does not match the directory of the same name"
    );
    assert_eq!(find("secret/data/a/", None), Some(3), "a list does");
    assert_eq!(find("secret/data/a/b/", None), Some(4));
    assert_eq!(find("secret", None), Some(1));
    assert_eq!(find("secret/data/x", None), Some(2));
    assert_eq!(find("secret/data/a/x", None), Some(3));
    assert_eq!(find("secret/data/a/b", None), Some(4));
    assert_eq!(find("secret/data/a/b/c", None), Some(3));
    assert_eq!(find("auth/userpass/login/anna", Some("anna")), Some(5));
    assert_eq!(find("auth/userpass/login/bob", Some("bob")), Some(6));
    assert!(rules.exempts("sys/generate-root/update"), "by default");
    assert!(!rules.exempts("sys/generate-recovery-token/update"), "there is no such route");
    let own = RateQuotas { exempt_paths: Some(vec!["sys/int*".into()]), ..table };
    let rules = Rules::new(&own, 1, &Rules::default(), &routes());
    assert!(rules.exempts("sys/internal/ui/mounts"));
    assert!(!rules.exempts("sys/generate-root/update"));
}

fn charge(limiter: &Limiter, rate_limit: &Rate, client: &str, at_ms: u64) -> RateLimitStatus {
    let bench_ports = ports();
    let client = Some(client.parse().unwrap());
    limiter.charge(
        1,
        rate_limit,
        Subject::Address(client),
        Duration::from_millis(at_ms),
        &bench_ports,
    )
}

fn ports() -> conclave_ports::Ports {
    let world = Arc::new(World::default());
    conclave_ports::Ports { clock: world.clone(), rng: world.clone(), spawn: world }
}

#[test]
fn a_client_gets_a_burst_and_then_the_sustained_rate() {
    let (limiter, rate_limit) = (Limiter::default(), Rate::new(&quota("", 5.0)));
    for left in (0..5).rev() {
        let status = charge(&limiter, &rate_limit, "10.0.0.1", 1000);
        assert!(status.allowed);
        assert_eq!((status.limit, status.remaining), (5, left));
    }
    let status = charge(&limiter, &rate_limit, "10.0.0.1", 1000);
    assert_eq!((status.allowed, status.remaining, status.retry_after_s), (false, 0, 1));
    assert!(
        charge(&limiter, &rate_limit, "10.0.0.2", 1000).allowed,
        "another address has its own counter"
    );
    assert!(
        !charge(&limiter, &rate_limit, "::ffff:10.0.0.1", 1199).allowed,
        "an IPv4-mapped address is the same client"
    );
    assert!(charge(&limiter, &rate_limit, "10.0.0.1", 1200).allowed);
    assert!(!charge(&limiter, &rate_limit, "10.0.0.1", 1200).allowed);
    let rest: Vec<_> =
        (0..6).map(|_| charge(&limiter, &rate_limit, "10.0.0.1", 9000).allowed).collect();
    assert_eq!(rest, [true, true, true, true, true, false]);
    let of = |text| charge(&limiter, &Rate::new(&quota("", 1.0)), text, 9000).allowed;
    assert!(of("2001:db8::1") && !of("2001:db8::2"), "an IPv6 /64 is one client");
    assert!(of("2001:db8:0:1::1"));
}

#[test]
fn fractional_rates_and_block_intervals() {
    let (limiter, slow) = (Limiter::default(), Rate::new(&quota("", 0.5)));
    assert!(charge(&limiter, &slow, "10.0.0.1", 0).allowed);
    assert_eq!(charge(&limiter, &slow, "10.0.0.1", 900).retry_after_s, 2);
    assert!(charge(&limiter, &slow, "10.0.0.1", 2000).allowed);
    let blocks = Rate::new(&RateQuota { block_ms: 60_000, ..quota("", 1.0) });
    let limiter = Limiter::default();
    assert!(charge(&limiter, &blocks, "10.0.0.1", 0).allowed);
    assert_eq!(charge(&limiter, &blocks, "10.0.0.1", 10).retry_after_s, 60);
    assert!(!charge(&limiter, &blocks, "10.0.0.1", 60_009).allowed);
    assert!(charge(&limiter, &blocks, "10.0.0.1", 60_010).allowed);
}

/// A flood of addresses allocates nothing and blocks no other client.
#[test]
fn a_million_addresses_do_not_grow_the_table() {
    let (limiter, rate_limit, ports) = (Limiter::default(), Rate::new(&quota("", 1.0)), ports());
    for number in 0..1_000_000_u32 {
        let client = Subject::Address(Some(IpAddr::from(number.to_be_bytes())));
        assert!(limiter.charge(1, &rate_limit, client, Duration::ZERO, &ports).allowed, "{number}");
    }
    let victim = Subject::Address(Some("192.0.2.1".parse().unwrap()));
    let later = Duration::from_secs(2);
    assert!(limiter.charge(1, &rate_limit, victim, later, &ports).allowed);
    assert!(!limiter.charge(1, &rate_limit, victim, later, &ports).allowed);
}

fn routes() -> [SystemRoute; 2] {
    ["sys/generate-root/attempt", "sys/generate-root/update"].map(|pattern| SystemRoute {
        effects: None,
        route: Route::new(pattern, &[Operation::Write], ""),
        effect: Effect::ClusterAction,
        purpose: conclave_mount::Purpose::Login,
        token: TokenRule::Required,
        is_uncounted: false,
        exists: None,
    })
}
