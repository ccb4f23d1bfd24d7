//! The size limits of a token, and the capacity of the token cache.

use std::sync::Arc;

use conclave_core::testing::{Bench, assert_invalid};
use conclave_kernel::testing::finish;
use conclave_kernel::tokens::{self, NewToken, TokenCache};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Token};

/// Creates `count` tokens in one commit.
fn create(bench: &Bench, count: usize, new: impl Fn() -> NewToken) -> Result<Vec<Token>, Error> {
    finish(update(&bench.barrier, |tx, now_ms| {
        let mut all = Vec::new();
        for _ in 0..count {
            let created = tokens::create(&bench.barrier, &bench.ports, tx, new(), now_ms)?;
            all.push(Token::new(created.text.to_string()));
        }
        Ok(all)
    }))
}

#[test]
fn a_token_may_reach_each_size_limit_but_not_exceed_it() {
    let bench = Bench::new();
    let check = |limit: usize, grow: fn(&mut NewToken, usize)| {
        let of_size = |size| {
            create(&bench, 1, || {
                let mut new = NewToken::default();
                grow(&mut new, size);
                new
            })
        };
        of_size(limit).unwrap();
        assert_invalid(of_size(limit + 1));
    };
    check(64, |new, keys| new.metadata.extend((0..keys).map(|at| (at.to_string(), "v".into()))));
    check(16 << 10, |new, bytes| new.metadata.extend([("key".into(), "v".repeat(bytes - 3))]));
    check(2048, |new, count| new.policies.extend((0..count).map(|at| format!("p{at}"))));
    check(64, |new, count| new.bound_cidrs.extend((0..count).map(|at| format!("10.{at}.0.0/16"))));
}

/// A cache hit shares its record with the call that filled the cache.
#[test]
fn a_thousand_tokens_stay_cached_with_or_without_an_expiry() {
    let bench = Bench::new();
    let mut all = Vec::new();
    for ttl_ms in [0, 3_600_000] {
        let new = || NewToken { policies: vec!["root".into()], ttl_ms, ..NewToken::default() };
        all.extend(create(&bench, 500, new).unwrap());
    }
    let (cache, mut tx) = (TokenCache::default(), bench.transaction());
    let mut record_of = |token| {
        cache.authenticate(&bench.barrier, &mut tx, token, bench.now_ms(), None).unwrap().record
    };
    let records = Vec::from_iter(all.iter().map(&mut record_of));
    for (token, record) in all.iter().zip(&records) {
        assert!(Arc::ptr_eq(&record_of(token), record), "TTL of {} ms", record.ttl_ms);
    }
}
