//! A blocked value reaches no destination.
//!
//! In the record, a block belongs to its secret, and ends only when a request lifts it by name. The
//! other functions here keep the record that way, and note what the block has been through.

use crate::model::actions::{secrets, sync};
use crate::model::destination::Delivery;
use crate::model::setup::{NAMESPACES, Namespace, SECRETS};
use crate::model::timeline::{Block, Lost, covers};
use crate::model::world::World;

const WITHHELD: &str = "a blocked value reaches no destination";
/// The key of the custom metadata that blocks a secret.
pub(crate) const MARK: &str = "conclave-sync";

/// Requires that no block covers a secret that a destination has received.
pub(crate) fn check(world: &mut World, delivery: &Delivery) {
    world.events.push("a value that a destination receives");
    let Delivery { namespace, name, .. } = delivery;
    for block in covering(world, namespace, name) {
        world.violate_after(block.cause, WITHHELD, format!("{namespace}kv/{name} was sent"));
    }
}

/// Counts the secrets that only a block keeps from a destination.
pub(crate) fn count_withheld(world: &mut World) {
    for namespace in NAMESPACES {
        let sources = sync::sources(world, namespace);
        for name in SECRETS {
            if covering(world, namespace, name).iter().any(|it| it.cause.is_none())
                && sources.iter().any(|path| covers(path, name))
                && !secrets::stored(world, namespace, name).is_empty()
            {
                world.events.push("a blocked secret in a synced source");
            }
        }
    }
}

/// Extends the blocks of a secret to its new name or its copy.
pub(crate) fn after_copy(
    world: &mut World,
    namespace: Namespace,
    (from, to): (&'static str, &'static str),
    is_move: bool,
) {
    let cause = if is_move { "a blocked secret was moved" } else { "a blocked secret was copied" };
    for block in covering(world, namespace, from) {
        let blocks = &mut world.record.acknowledged.blocks;
        if is_move && block.set_on != Some(block.path) {
            blocks.remove(&block);
        }
        blocks.insert(Block {
            path: to,
            cause: block.cause.or(block.set_on.and(Some(cause))),
            ..block
        });
    }
}

pub(crate) fn after_metadata_write(world: &mut World, namespace: Namespace, name: &'static str) {
    let (blocks, cause) =
        (&mut world.record.acknowledged.blocks, "other custom metadata was written");
    let mark = Block { namespace, path: name, set_on: None, cause: None };
    if blocks.remove(&mark) {
        blocks.insert(Block { cause: Some(cause), ..mark });
    }
}

/// Notes which marked secrets a step has deleted. Many actions delete, so it runs after each.
pub(crate) fn after_step(world: &mut World) {
    let blocks = world.record.acknowledged.blocks.iter().copied();
    for mark in Vec::from_iter(blocks.filter(|it| it.set_on.is_none() && it.cause.is_none())) {
        let read = |path: String| world.cluster.inspect(&path);
        if read(secrets::metadata_path(world, mark.namespace, mark.path)).is_none()
            && read(world.path(mark.namespace, "kv", "config")).is_some()
        {
            let blocks = &mut world.record.acknowledged.blocks;
            blocks.remove(&mark);
            blocks.insert(Block { cause: Some("a marked secret was deleted"), ..mark });
        }
    }
}

/// Applies the old cluster's blocks again. A promoted cluster cannot know them until a node returns.
pub(crate) fn after_repair(world: &mut World, lost: &Lost) {
    world.events.extend(lost.blocks.iter().map(|_| "a block that a promotion lost"));
    world.record.acknowledged.blocks.extend(&lost.blocks);
}

fn covering(world: &World, namespace: Namespace, name: &str) -> Vec<Block> {
    let blocks = world.record.acknowledged.blocks.iter().copied();
    blocks.filter(|it| it.namespace == namespace && covers(it.path, name)).collect()
}
