use std::time::Duration;

use conclave_mount::Route;

use super::limiter::Rate;
use super::*;
use crate::system_route::{Effect, SystemRoute};
use crate::testing::World;

fn quota(path: &str, rate: f64) -> QuotaRecord {
    QuotaRecord {
        name: path.into(),
        path: path.into(),
        rate,
        interval_ms: 1000,
        ..QuotaRecord::default()
    }
}

/// The layout on disk.
#[test]
fn golden_layout() {
    let quota = QuotaRecord {
        name: "n".into(),
        role: "r".into(),
        block_ms: 2,
        inheritable: true,
        ..quota("p", 1.0)
    };
    let exempt_paths = Some(PathList { paths: vec!["e".into()] });
    let table = QuotaTable {
        quotas: vec![QuotaRecord { path: "p".into(), ..quota }],
        shows_headers: true,
        exempt_paths,
        audits_refusals: true,
    };
    assert_eq!(
        hex::encode(table.encode_to_vec()),
        "0a190a016e1201701a017221000000000000f03f28e80730023801\
         10011a030a01652001"
            .replace(' ', "")
    );
}

#[test]
fn the_most_specific_quota_counts() {
    let role = QuotaRecord { role: "Bob".into(), ..quota("auth/userpass/", 1.0) };
    let quotas = vec![
        quota("", 1.0),
        quota("secret/", 1.0),
        quota("secret/data/*", 1.0),
        quota("secret/data/a/*", 1.0),
        quota("secret/data/a/b", 1.0),
        quota("auth/userpass/", 1.0),
        role,
    ];
    let table = QuotaTable { quotas, ..QuotaTable::default() };
    let rules = Rules::new(&table, 1, &Rules::default(), &routes());
    let find = |path, role| rules.find(path, role).map(|rule| rule.id & 0xffff);
    assert_eq!(find("sys/mounts", None), Some(0));
    assert_eq!(find("secretx/data", None), Some(0));
    assert_eq!(find("secret/metadata", None), Some(1));
    assert_eq!(find("secret/data/a", None), Some(2), "a secret is not the directory of its name");
    assert_eq!(find("secret/data/a/", None), Some(3), "its list is");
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
    let own =
        QuotaTable { exempt_paths: Some(PathList { paths: vec!["sys/int*".into()] }), ..table };
    let rules = Rules::new(&own, 1, &Rules::default(), &routes());
    assert!(rules.exempts("sys/internal/ui/mounts"));
    assert!(!rules.exempts("sys/generate-root/update"));
}

fn counted(limiter: &Limiter, rate_limit: &Rate, client: &str, at_ms: u64) -> Standing {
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
fn so_many_at_once_and_then_one_each_step() {
    let (limiter, rate_limit) = (Limiter::default(), Rate::new(&quota("", 5.0)));
    for left in (0..5).rev() {
        let standing = counted(&limiter, &rate_limit, "10.0.0.1", 1000);
        assert!(standing.allowed);
        assert_eq!((standing.limit, standing.remaining), (5, left));
    }
    let standing = counted(&limiter, &rate_limit, "10.0.0.1", 1000);
    assert_eq!((standing.allowed, standing.remaining, standing.retry_after_s), (false, 0, 1));
    assert!(
        counted(&limiter, &rate_limit, "10.0.0.2", 1000).allowed,
        "another address has its own"
    );
    assert!(
        !counted(&limiter, &rate_limit, "::ffff:10.0.0.1", 1199).allowed,
        "and one in two spellings one"
    );
    assert!(counted(&limiter, &rate_limit, "10.0.0.1", 1200).allowed);
    assert!(!counted(&limiter, &rate_limit, "10.0.0.1", 1200).allowed);
    let rest: Vec<_> =
        (0..6).map(|_| counted(&limiter, &rate_limit, "10.0.0.1", 9000).allowed).collect();
    assert_eq!(rest, [true, true, true, true, true, false]);
    let of = |text| counted(&limiter, &Rate::new(&quota("", 1.0)), text, 9000).allowed;
    assert!(of("2001:db8::1") && !of("2001:db8::2"), "a network is one caller");
    assert!(of("2001:db8:0:1::1"));
}

#[test]
fn less_than_one_in_an_interval_and_a_block() {
    let (limiter, slow) = (Limiter::default(), Rate::new(&quota("", 0.5)));
    assert!(counted(&limiter, &slow, "10.0.0.1", 0).allowed);
    assert_eq!(counted(&limiter, &slow, "10.0.0.1", 900).retry_after_s, 2);
    assert!(counted(&limiter, &slow, "10.0.0.1", 2000).allowed);
    let blocks = Rate::new(&QuotaRecord { block_ms: 60_000, ..quota("", 1.0) });
    let limiter = Limiter::default();
    assert!(counted(&limiter, &blocks, "10.0.0.1", 0).allowed);
    assert_eq!(counted(&limiter, &blocks, "10.0.0.1", 10).retry_after_s, 60);
    assert!(!counted(&limiter, &blocks, "10.0.0.1", 60_009).allowed);
    assert!(counted(&limiter, &blocks, "10.0.0.1", 60_010).allowed);
}

/// THREATS lesson 4: a flood of addresses allocates nothing and blocks nobody else.
#[test]
fn a_million_addresses_take_no_more_room() {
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
    ["sys/generate-root/attempt", "sys/generate-root/update"].map(|pattern| {
        SystemRoute::new(Route::new(pattern, &[Operation::Write], ""), Effect::ClusterAction)
    })
}
