//! Decides which names, numbers and booleans of a body belong to the API, and so stay readable.
//!
//! A client writes a request, so only what the route's schema declares is readable. A handler
//! writes a response, so everything is readable that the route does not declare as secret or as
//! user data. Nothing is readable for a route without a declaration.

use conclave_mount::effects::{ALL, Effects};
use conclave_mount::{BodyFields, Kind, Page};

/// What a route declares about its fields.
#[derive(Clone, Copy)]
pub(crate) struct RouteFields {
    bodies: &'static [BodyFields],
    secret: &'static [&'static str],
    user_data: &'static [&'static str],
    hides_all: bool,
}

/// The role of a value in its body.
#[derive(Clone, Copy)]
pub(crate) enum Scope {
    /// A secret, user data, or a value of unknown meaning.
    Hidden,
    /// The body or query of a request.
    Request,
    /// An object with fixed fields within a request.
    Nested(BodyFields),
    /// A request field that takes numbers or booleans.
    Setting,
    /// The body of a response.
    Response,
    /// A value within a response.
    Returned,
    /// The `key_info` of a list, whose names are the listed keys.
    KeyInfo,
}

impl Scope {
    /// Whether numbers and booleans are readable.
    pub(crate) fn shows_numbers(self) -> bool {
        matches!(self, Self::Setting | Self::Returned)
    }
}

impl RouteFields {
    pub(crate) const UNDECLARED: Self =
        Self { bodies: &[], secret: &[], user_data: &[], hides_all: true };

    pub(crate) fn new(effects: &Effects, bodies: &'static [BodyFields]) -> Self {
        let Effects { secret, user_data, .. } = *effects;
        Self { bodies, secret, user_data, hides_all: secret == ALL || user_data == ALL }
    }

    /// Whether `name` in an object of this scope belongs to the API, and the scope of its value.
    pub(crate) fn field(&self, scope: Scope, name: &str) -> (bool, Scope) {
        let (is_api_name, inner) = match scope {
            Scope::Hidden | Scope::Setting => return (false, Scope::Hidden),
            Scope::KeyInfo => return (false, Scope::Returned),
            Scope::Request => declared(self.bodies, name),
            Scope::Nested(body) => declared(&[body], name),
            Scope::Response if self.hides_all => (self.secret.contains(&name), Scope::Hidden),
            Scope::Response if name == "key_info" => (true, Scope::KeyInfo),
            Scope::Response | Scope::Returned => (is_identifier(name), Scope::Returned),
        };
        let is_hidden = self.hides_all
            || self.user_data.contains(&name)
            || matches!(scope, Scope::Request | Scope::Response) && self.secret.contains(&name);
        (is_api_name, if is_hidden { Scope::Hidden } else { inner })
    }

    /// [`Self::field`] for a query, which also has the parameters of every route.
    pub(crate) fn parameter(&self, name: &str) -> (bool, Scope) {
        match name {
            Page::AFTER => (true, Scope::Hidden),
            Page::LIMIT | "help" => (true, Scope::Setting),
            _ => self.field(Scope::Request, name),
        }
    }
}

/// A number in a string field stays hidden, because it may be a PIN that was sent without quotes.
fn declared(bodies: &[BodyFields], name: &str) -> (bool, Scope) {
    let Some((body, kind)) = bodies.iter().find_map(|body| Some((body, body.kind_of(name)?)))
    else {
        return (false, Scope::Hidden);
    };
    let scope = match kind {
        Kind::Text | Kind::Texts => Scope::Hidden,
        Kind::List | Kind::Object => body.nested(name).map_or(Scope::Hidden, Scope::Nested),
        Kind::Whole | Kind::Wholes | Kind::Number | Kind::Duration | Kind::Flag | Kind::Any => {
            Scope::Setting
        }
    };
    (true, scope)
}

/// Excludes the paths and IDs by which some responses are keyed, such as that of `sys/mounts`.
fn is_identifier(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
}
