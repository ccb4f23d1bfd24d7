//! Maps, and the methods of `scratch`.

use super::{ANY, Args, Function, Map, Outcome, Value, list, ok};

pub(super) const ALL: &[Function] = &[
    ("sprig_dict", ANY, |a| {
        let entry = |it: &[Value]| (it[0].to_string(), it.get(1).cloned().unwrap_or("".into()));
        Ok(Value::map(a.0.chunks(2).map(entry)))
    }),
    ("sprig_get", 2, |a| ok(a.map(0)?.borrow().get(a.text(1)?).unwrap_or(&"".into()))),
    ("sprig_hasKey", 2, |a| ok(a.any(0)?.get(a.text(1)?).is_some())),
    ("sprig_set", 3, |a| {
        set(a.map(0)?, a.text(1)?, a.any(2)?);
        ok(a.any(0)?)
    }),
    ("sprig_unset", 2, |a| {
        a.map(0)?.borrow_mut().remove(a.text(1)?);
        ok(a.any(0)?)
    }),
    ("sprig_keys", ANY, |a| list(a.0.iter().flat_map(Value::entries).map(|(key, _)| key))),
    ("sprig_values", 1, |a| list(a.map(0)?.borrow().values())),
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
        let found = keys.iter().try_fold(map.clone(), |map, key| map.get(&key.to_string()));
        ok(found.as_ref().unwrap_or(default))
    }),
    ("mergeMap sprig_merge", ANY, |a| merge_all(a, false)),
    ("mergeMapWithOverride sprig_mergeOverwrite", ANY, |a| merge_all(a, true)),
    ("explodeMap", 1, explode),
];

pub(in crate::template) fn scratch(scratch: &Map, method: &str, args: Args) -> Outcome {
    let key = args.text(0)?;
    let current = scratch.borrow().get(key).cloned();
    match method {
        "Key" => return ok(current.is_some()),
        "Get" => return Ok(current.unwrap_or_default()),
        "MapValues" => return list(current.iter().flat_map(Value::entries).map(|entry| entry.1)),
        "SetX" if current.is_some() => {}
        "Set" | "SetX" => set(scratch, key, args.any(1)?),
        "MapSetX" if current.unwrap_or_default().get(args.text(1)?).is_some() => {}
        "MapSet" | "MapSetX" => set(&submap(scratch, key)?, args.text(1)?, args.any(2)?),
        _ => return Err(format!("scratch has no method {method}")),
    }
    ok("")
}

fn set(map: &Map, key: &str, value: &Value) {
    let copy = value.deep_copy();
    map.borrow_mut().insert(key.to_owned(), copy);
}

fn submap(map: &Map, key: &str) -> Result<Map, String> {
    match map.borrow_mut().entry(key.to_owned()).or_insert_with(|| Value::map([])) {
        Value::Map(inner) => Ok(inner.clone()),
        _ => Err("a key holds both a value and a map".into()),
    }
}

fn filter(args: Args, listed: bool) -> Outcome {
    let mut entries = args.map(0)?.borrow().clone();
    entries.retain(|key, _| args.rest().contains(&key.as_str().into()) == listed);
    Ok(Value::map(entries))
}

fn merge_all(args: Args, overwrite: bool) -> Outcome {
    for source in args.rest() {
        merge(args.map(0)?, source, overwrite);
    }
    ok(args.any(0)?)
}

fn merge(target: &Map, source: &Value, overwrite: bool) {
    for (key, value) in source.entries() {
        let current = target.borrow().get(&key).cloned().unwrap_or_default();
        match (&current, &value) {
            (Value::Map(inner), Value::Map(_)) => merge(inner, &value, overwrite),
            _ if overwrite || !current.is_true() => set(target, &key, &value),
            _ => {}
        }
    }
}

/// Turns keys such as `a/b` into nested maps.
fn explode(args: Args) -> Outcome {
    let root = Map::default();
    for (path, value) in args.map(0)?.borrow().iter() {
        let mut segments = path.splitn(SEGMENTS_MAX, '/').collect::<Vec<_>>().into_iter();
        let name = segments.next_back().unwrap_or_default();
        let parent = segments.try_fold(root.clone(), |map, segment| submap(&map, segment))?;
        if !name.is_empty() {
            set(&parent, name, value);
        }
    }
    Ok(Value::Map(root))
}

const SEGMENTS_MAX: usize = 100;
