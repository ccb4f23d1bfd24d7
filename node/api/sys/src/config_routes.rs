//! The routes of what user interfaces and tools around the cluster ask for.

use conclave_mount::Operation::{Delete, List, Read, Write};

use super::{cors, member_views, plugins, route, tools, user_interface, version_history, wrapping};
use crate::identity;
use crate::routes::CoreRoute;
use crate::routes::Handler::{Anybody, Now, Waits};
use crate::routes::Kind::{Reads, WritesRows};
use crate::routes::Tokenless::Always;

pub(crate) const CONFIG_ROUTES: &[CoreRoute] = &[
    route("sys/config/cors", Read, Reads, Now(cors::read), "Read the CORS configuration.").sudo(),
    route("sys/config/cors", Write, WritesRows, Now(cors::write), "Enable and configure CORS.")
        .takes(&[cors::CORS])
        .sudo(),
    route("sys/config/cors", Delete, WritesRows, Now(cors::delete), "Disable CORS.").sudo(),
    route(
        "sys/internal/ui/resultant-acl",
        Read,
        Reads,
        Now(user_interface::resultant_acl),
        "Read the caller's effective ACL.",
    ),
    route(
        "sys/internal/ui/version",
        Read,
        Reads,
        Now(user_interface::version),
        "Read the API version.",
    ),
    route(
        "sys/internal/ui/feature-flags",
        Read,
        Reads,
        Anybody(user_interface::feature_flags),
        "List feature flags. There are none.",
    )
    .tokenless(Always),
    route(
        "sys/internal/counters/tokens",
        Read,
        Reads,
        Now(user_interface::count_tokens),
        "Count service tokens.",
    ),
    route(
        "sys/internal/counters/entities",
        Read,
        Reads,
        Now(identity::count_entities),
        "Count entities.",
    ),
    route(
        "sys/version-history",
        List,
        Reads,
        Now(version_history::list),
        "List the versions that have led the cluster.",
    ),
    route(
        "sys/ha-status",
        Read,
        Reads,
        Waits(member_views::ha_status),
        "List the nodes and their HA status.",
    ),
    random("sys/tools/random"),
    random("sys/tools/random/:bytes"),
    random("sys/tools/random/:source/:bytes"),
    hash("sys/tools/hash"),
    hash("sys/tools/hash/:algorithm"),
    route(
        "sys/decode-token",
        Write,
        Reads,
        Anybody(tools::decode_token),
        "Decode a generated root token with its one-time password.",
    )
    .takes(&[tools::DECODE])
    .tokenless(Always),
    route(
        "sys/wrapping/wrap",
        Write,
        Reads,
        Now(wrapping::wrap),
        "Wrap data in a single-use wrapping token.",
    ),
    wrapped(Read),
    wrapped(Write).takes(&[wrapping::TOKEN]),
    route(
        "sys/wrapping/unwrap",
        Write,
        WritesRows,
        Waits(wrapping::unwrap),
        "Unwrap a wrapped response.",
    )
    .takes(&[wrapping::TOKEN]),
    route(
        "sys/wrapping/rewrap",
        Write,
        WritesRows,
        Waits(wrapping::rewrap),
        "Move a wrapped response to a new wrapping token.",
    )
    .takes(&[wrapping::TOKEN]),
    route(
        "sys/plugins/catalog",
        Read,
        Reads,
        Now(plugins::all),
        "List the built-in engines and auth methods.",
    ),
    route(
        "sys/plugins/catalog/:type",
        List,
        Reads,
        Now(plugins::list),
        "List the built-in plugins of a type.",
    )
    .sudo(),
    route(
        "sys/plugins/catalog/:type/:name",
        Read,
        Reads,
        Now(plugins::read),
        "Read a built-in plugin.",
    )
    .sudo(),
    plugin_refusal(Write),
    plugin_refusal(Delete),
];

const fn random(pattern: &'static str) -> CoreRoute {
    route(pattern, Write, Reads, Now(tools::random), "Generate random bytes.")
        .takes(&[tools::RANDOM])
}

const fn hash(pattern: &'static str) -> CoreRoute {
    route(pattern, Write, Reads, Now(tools::hash), "Hash data.").takes(&[tools::HASH])
}

const fn wrapped(operation: conclave_mount::Operation) -> CoreRoute {
    let help = "Look up a wrapping token's creation path and TTL.";
    route("sys/wrapping/lookup", operation, Reads, Anybody(wrapping::lookup), help)
        .tokenless(Always)
}

const fn plugin_refusal(operation: conclave_mount::Operation) -> CoreRoute {
    let help = "Not supported: there are no external plugins.";
    route("sys/plugins/catalog/:type/:name", operation, Reads, Now(plugins::refuse), help).sudo()
}
