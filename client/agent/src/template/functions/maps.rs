//! Maps, and the methods of `scratch`. A map is stored by reference, as in Go.

use super::{ANY, Args, Function, Heap, Map, Mutator, Outcome, Value, list, ok, string_list};
use crate::template::budget::{Budget, check_depth};

pub(super) const ALL: &[Function] = &[
    ("sprig_dict", ANY, dict),
    ("sprig_get", 2, |a| ok(a.map(0)?.entries.borrow().get(a.text(1)?).unwrap_or(&"".into()))),
    ("sprig_hasKey", 2, |a| ok(a.any(0)?.get(a.text(1)?).is_some())),
    ("sprig_keys", ANY, |a| string_list(a.0.iter().flat_map(Value::entries).map(|(key, _)| key))),
    ("sprig_values", 1, |a| list(a.map(0)?.entries.borrow().values())),
    ("sprig_pick", ANY, |a| filter(a, true)),
    ("sprig_omit", ANY, |a| filter(a, false)),
    ("sprig_pluck", ANY, |a| {
        let key = a.text(0)?;
        list(a.rest().iter().filter_map(|map| map.get(key)))
    }),
    ("sprig_dig", ANY, |a| {
        let [keys @ .., default, map] = a.0 else {
            return Err("expected 3 or more arguments".into());
        };
        let keys = (0..keys.len()).map(|at| a.text(at)).collect::<Result<Vec<_>, _>>()?;
        let found = keys.iter().try_fold(map.clone(), |map, key| map.get(key));
        ok(found.as_ref().unwrap_or(default))
    }),
];

pub(super) const MUTATORS: &[Mutator] = &[
    ("sprig_set", 3, |a, heap| change(a, Some(a.any(2)?.clone()), heap)),
    ("sprig_unset", 2, |a, heap| change(a, None, heap)),
    ("mergeMap sprig_merge", ANY, |a, heap| merge_all(a, false, heap)),
    ("mergeMapWithOverride sprig_mergeOverwrite", ANY, |a, heap| merge_all(a, true, heap)),
    ("explodeMap", 1, explode),
];

pub(in crate::template) fn scratch(
    scratch: &Map,
    method: &str,
    args: Args,
    heap: &mut Heap,
) -> Outcome {
    let key = args.text(0)?;
    let current = scratch.entries.borrow().get(key).cloned();
    match method {
        "Key" => return ok(current.is_some()),
        "Get" => return Ok(current.unwrap_or_default()),
        "MapValues" => return list(current.iter().flat_map(Value::entries).map(|entry| entry.1)),
        "SetX" if current.is_some() => {}
        "Set" | "SetX" => heap.store(scratch, key, Some(args.any(1)?.clone()))?,
        "MapSetX" if current.unwrap_or_default().get(args.text(1)?).is_some() => {}
        "MapSet" | "MapSetX" => {
            let inner = submap(scratch, key, heap)?;
            heap.store(&inner, args.text(1)?, Some(args.any(2)?.clone()))?;
        }
        _ => return Err(format!("scratch has no method {method}")),
    }
    ok("")
}

fn dict(args: Args) -> Outcome {
    // A key is printed, but a value is only referred to.
    let mut budget = Budget::default();
    args.0.iter().step_by(2).try_for_each(|key| budget.add_walk(key))?;
    let entry = |it: &[Value]| (it[0].to_string(), it.get(1).cloned().unwrap_or("".into()));
    Ok(Value::map(args.0.chunks(2).map(entry)))
}

fn filter(args: Args, listed: bool) -> Outcome {
    let mut entries = args.map(0)?.entries.borrow().clone();
    entries.retain(|key, _| args.rest().contains(&key.as_str().into()) == listed);
    Ok(Value::map(entries))
}

fn change(args: Args, value: Option<Value>, heap: &mut Heap) -> Outcome {
    let map = args.map(0)?;
    heap.store(&map, args.text(1)?, value)?;
    Ok(Value::Map(map))
}

fn merge_all(args: Args, overwrite: bool, heap: &mut Heap) -> Outcome {
    let (target, mut merge) = (args.map(0)?, Merge { overwrite, heap, budget: Budget::default() });
    args.rest().iter().try_for_each(|source| merge.run(&target, source, 0))?;
    Ok(Value::Map(target))
}

/// A source may contain the target, so merging can create a cycle that it then follows.
struct Merge<'a> {
    overwrite: bool,
    heap: &'a mut Heap,
    budget: Budget,
}

impl Merge<'_> {
    fn run(&mut self, target: &Map, source: &Value, depth: usize) -> Result<(), String> {
        check_depth(depth)?;
        for (key, value) in source.entries() {
            self.budget.spend(MERGE_STEPS)?;
            let current = target.entries.borrow().get(&key).cloned().unwrap_or_default();
            let fills_a_gap = !current.is_true() && value != Value::Nil;
            match (&current, &value) {
                (Value::Map(inner), Value::Map(_)) => self.run(inner, &value, depth + 1)?,
                _ if self.overwrite || fills_a_gap => self.heap.store(target, &key, Some(value))?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Turns keys such as `a/b` into nested maps.
fn explode(args: Args, heap: &mut Heap) -> Outcome {
    let root = Map::default();
    for (path, value) in Value::Map(args.map(0)?).entries() {
        let mut segments = path.splitn(SEGMENTS_MAX, '/').collect::<Vec<_>>().into_iter();
        let name = segments.next_back().unwrap_or_default();
        let parent = segments.try_fold(root.clone(), |map, segment| submap(&map, segment, heap))?;
        if !name.is_empty() {
            heap.store(&parent, name, Some(value))?;
        }
    }
    Ok(Value::Map(root))
}

fn submap(map: &Map, key: &str, heap: &mut Heap) -> Result<Map, String> {
    let current = map.entries.borrow().get(key).cloned();
    match current {
        Some(Value::Map(inner)) => Ok(inner),
        Some(_) => Err("a key holds both a value and a map".into()),
        None => {
            let inner = Map::default();
            heap.store(map, key, Some(Value::Map(inner.clone()))).map(|()| inner)
        }
    }
}

const SEGMENTS_MAX: usize = 100;

/// What merging one entry counts for.
const MERGE_STEPS: usize = 20;
