//! Fuzz targets for Conclave's own parsers. `cargo xtask fuzz` runs them.
//!
//! A target returns `None` if the parser rejects the input, and panics if a property is violated.
//! Its starting inputs are in `seeds/TARGET`. Those named `rejected-*` must be rejected.

mod certificates;
mod gateway;
mod peer;
mod storage;
mod text;
mod vault_snapshot;

pub use certificates::ocsp;
pub use gateway::{http, request_json};
pub use peer::peer_message;
pub use storage::{backup, log_segment};
pub use text::{dotenv, hcl, path, policy};
pub use vault_snapshot::vault_snapshot;

#[cfg(test)]
mod tests {
    use std::path::Path;

    fn replay(name: &str, target: fn(&[u8]) -> Option<()>) {
        let seeds = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds").join(name);
        for seed in seeds.read_dir().unwrap().map(Result::unwrap) {
            let rejected = seed.file_name().to_string_lossy().starts_with("rejected-");
            let input = std::fs::read(seed.path()).unwrap();
            assert_eq!(target(&input).is_none(), rejected, "{seed:?}");
        }
    }

    macro_rules! replay {
        ($($target:ident)*) => {$(
            #[test]
            fn $target() {
                replay(stringify!($target), crate::$target);
            }
        )*};
    }

    replay!(hcl policy path request_json http log_segment backup peer_message ocsp dotenv);
    replay!(vault_snapshot);
}
