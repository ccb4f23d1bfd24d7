//! The routes of CORS, tools and the console.

use conclave_kernel::endpoint::{Endpoint, delete, get, list, post};
use conclave_mount::effects::{CHANGES, DELETES, SHOWS};

use crate::{cors, ha_status, tools, ui_headers, user_interface, version_history};

pub(crate) fn routes() -> Vec<Endpoint> {
    let mut routes = vec![
        get("sys/config/cors", "Read the CORS configuration.", cors::read).does(SHOWS).sudo(),
        post("sys/config/cors", "Enable and configure CORS.", cors::write).does(CHANGES).sudo(),
        delete("sys/config/cors", "Disable CORS.", cors::delete).does(DELETES).sudo(),
        get(
            "sys/internal/ui/resultant-acl",
            "Read the caller's effective ACL.",
            user_interface::resultant_acl,
        )
        .does(SHOWS.user_data(&["exact_paths", "glob_paths"])),
        get("sys/internal/ui/version", "Read the API version.", user_interface::version)
            .does(SHOWS),
        get(
            "sys/internal/ui/feature-flags",
            "List feature flags. There are none.",
            user_interface::feature_flags,
        )
        .does(SHOWS)
        .public(),
        get("sys/internal/counters/tokens", "Count service tokens.", user_interface::count_tokens)
            .does(SHOWS),
        get(
            "sys/internal/counters/entities",
            "Count entities.",
            conclave_identity_api::count_entities,
        )
        .does(SHOWS),
        list(
            "sys/version-history",
            "List the versions that have led the cluster.",
            version_history::list,
        )
        .does(SHOWS),
        get("sys/ha-status", "List the nodes and their HA status.", ha_status::ha_status)
            .does(SHOWS),
        random("sys/tools/random"),
        random("sys/tools/random/:bytes"),
        random("sys/tools/random/:source/:bytes"),
        hash("sys/tools/hash"),
        hash("sys/tools/hash/:algorithm"),
        post(
            "sys/decode-token",
            "Decode a generated root token with its one-time password.",
            tools::decode_token,
        )
        .does(SHOWS.secret(&["encoded_token", "otp", "token"]))
        .read_only()
        .public(),
    ];
    routes.extend(ui_headers::routes());
    routes
}

fn random(pattern: &'static str) -> Endpoint {
    post(pattern, "Generate random bytes.", tools::random)
        .does(SHOWS.secret(&["random_bytes"]))
        .read_only()
}

fn hash(pattern: &'static str) -> Endpoint {
    post(pattern, "Hash data.", tools::hash).does(SHOWS.secret(&["input", "sum"])).read_only()
}
