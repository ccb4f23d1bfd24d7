//! Records who created, deleted and destroyed each version.
//!
//! A secret's record lists each actor once, and its versions refer to the list by index. A history
//! with a single writer therefore costs only a few bytes for each version.

use std::collections::BTreeMap;

use conclave_mount::Caller;
use prost::Message;
use serde::Serialize;

/// Longer display names are truncated.
const NAME_BYTES_MAX: usize = 128;

/// A caller who changed a secret. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Actor {
    /// The token's display name, such as `userpass-anna`.
    #[prost(string, tag = "1")]
    pub(super) name: String,
    /// Empty if the token has no entity.
    #[prost(string, tag = "2")]
    pub(super) entity_id: String,
}

/// A 1-based index into the list of actors; 0 means unknown.
pub(super) type ActorIndex = u32;

impl Actor {
    fn of(caller: &Caller) -> Option<Self> {
        let name = &caller.display_name;
        let name = &name[..name.floor_char_boundary(NAME_BYTES_MAX)];
        let known = !name.is_empty() || !caller.entity_id.is_empty();
        known.then(|| Self { name: name.to_owned(), entity_id: caller.entity_id.clone() })
    }
}

/// The index of `caller`, who is added to the list if necessary.
pub(super) fn intern(actors: &mut Vec<Actor>, caller: &Caller) -> ActorIndex {
    let Some(actor) = Actor::of(caller) else { return 0 };
    let position = actors.iter().position(|known| *known == actor).unwrap_or_else(|| {
        actors.push(actor);
        actors.len() - 1
    });
    ActorIndex::try_from(position + 1).unwrap_or(0)
}

/// Drops the actors that none of `indices` refers to, and renumbers the indices.
pub(super) fn retain<'a>(
    actors: &mut Vec<Actor>,
    indices: impl Iterator<Item = &'a mut ActorIndex>,
) {
    let (mut kept, mut renumbered) = (Vec::new(), BTreeMap::new());
    for index in indices {
        *index = match find(actors, *index) {
            None => 0,
            Some(actor) => *renumbered.entry(*index).or_insert_with(|| {
                kept.push(actor.clone());
                ActorIndex::try_from(kept.len()).unwrap_or(0)
            }),
        };
    }
    *actors = kept;
}

pub(super) fn find(actors: &[Actor], index: ActorIndex) -> Option<&Actor> {
    actors.get(usize::try_from(index).ok()?.checked_sub(1)?)
}

/// An actor in a response.
#[derive(Serialize)]
pub(super) struct ActorView<'a> {
    actor: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    client_id: &'a str,
}

impl<'a> ActorView<'a> {
    /// `None` if the actor is unknown.
    pub(super) fn new(actors: &'a [Actor], index: ActorIndex) -> Option<Self> {
        find(actors, index).map(|actor| Self { actor: &actor.name, client_id: &actor.entity_id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(name: &str) -> Caller {
        Caller { display_name: name.into(), ..Caller::default() }
    }

    #[test]
    fn actors_are_deduplicated_and_dropped_when_unused() {
        let mut actors = Vec::new();
        let mut indices: Vec<_> = ["a", "b", "a", "", "c"]
            .iter()
            .map(|name| intern(&mut actors, &caller(name)))
            .collect();
        assert_eq!(indices, [1, 2, 1, 0, 3]);
        indices.remove(1);
        retain(&mut actors, indices.iter_mut());
        let names: Vec<_> =
            indices.iter().map(|i| find(&actors, *i).map(|actor| actor.name.as_str())).collect();
        assert_eq!(names, [Some("a"), Some("a"), None, Some("c")]);
        assert_eq!(actors.len(), 2);
    }

    #[test]
    fn long_names_are_truncated_at_a_character_boundary() {
        let mut actors = Vec::new();
        intern(&mut actors, &caller(&"\u{e4}".repeat(100).replacen('\u{e4}', "x", 1)));
        assert_eq!(actors[0].name.len(), 127);
    }
}
