//! The actions that check a property. They use only requests that a client could send.

pub(super) mod leak;
pub(super) mod partial_undo;
pub(super) mod undo;
pub(super) mod who_can;

/// How often each check must have had something to find, per 100 cases.
pub(super) const REQUIRED_EVENTS: [(&str, u64); 11] = [
    ("an all-clear", 100),
    ("a descendant in an all-clear", 100),
    ("a stored descendant without an all-clear", 30),
    ("a leaked password that is still stored", 40),
    ("a login with a shared credential", 1),
    ("a token that reads", 50),
    ("an escalation", 10),
    ("a restored namespace", 5),
    ("a denial before a deletion", 50),
    ("a refused restore that widens access", 10),
    ("an escalation as another", 5),
];
