//! Lists.

use super::{ANY, Args, Function, Outcome, Value, list, ok, string_list};

pub(super) const ALL: &[Function] = &[
    ("in", 2, |a| ok(contains(a.any(0)?, a.any(1)?))),
    ("contains", 2, |a| ok(contains(a.any(1)?, a.any(0)?))),
    ("sprig_has", 2, |a| ok(a.list(1)?.contains(a.any(0)?))),
    ("containsAll", 2, |a| ok(count_contained(a)? == a.list(0)?.len())),
    ("containsNotAll", 2, |a| ok(count_contained(a)? < a.list(0)?.len())),
    ("containsAny", 2, |a| ok(count_contained(a)? > 0)),
    ("containsNone", 2, |a| ok(count_contained(a)? == 0)),
    ("loop", 2, |a| {
        let start = if a.0.len() == 2 { a.int(0)? } else { 0 };
        let numbers = sequence(start, a.int(a.rest().len())?, 1)?;
        Ok(Value::list_of("<-chan int64", numbers.into_iter().map(Value::int64)))
    }),
    ("sprig_until", 1, |a| {
        ok(Value::list_of("[]int", sequence(0, a.int(0)?, a.int(0)?.signum())?))
    }),
    ("sprig_untilStep", 3, |a| {
        ok(Value::list_of("[]int", sequence(a.int(0)?, a.int(1)?, a.int(2)?)?))
    }),
    ("sprig_seq", 3, seq),
    ("sprig_list sprig_tuple", ANY, |a| list(a.0)),
    ("sprig_first", 1, |a| ok(a.list(0)?.first().unwrap_or(&Value::Nil))),
    ("sprig_last", 1, |a| ok(a.list(0)?.last().unwrap_or(&Value::Nil))),
    ("sprig_rest", 1, |a| list(a.list(0)?.iter().skip(1))),
    ("sprig_initial", 1, |a| list(a.list(0)?.iter().rev().skip(1).rev())),
    ("sprig_reverse", 1, |a| list(a.list(0)?.iter().rev())),
    ("sprig_append sprig_push", 2, |a| list(a.list(0)?.iter().chain([a.any(1)?]))),
    ("sprig_prepend", 2, |a| list([a.any(1)?].into_iter().chain(a.list(0)?))),
    ("sprig_concat", ANY, |a| {
        list((0..a.0.len()).map(|at| a.list(at)).collect::<Result<Vec<_>, _>>()?.concat())
    }),
    ("sprig_compact", 1, |a| list(a.list(0)?.iter().filter(|item| item.is_true()))),
    ("sprig_without", ANY, |a| list(a.list(0)?.iter().filter(|item| !a.rest().contains(item)))),
    ("sprig_chunk", 2, |a| {
        ok(Value::list_of(
            "[][]interface {}",
            a.list(1)?.chunks(a.count(0)?.max(1)).map(Value::list),
        ))
    }),
    ("sprig_toStrings", 1, |a| string_list(to_strings(a.any(0)?))),
    ("sprig_uniq", 1, |a| {
        let items = a.list(0)?;
        list((0..items.len()).filter(|&at| !items[..at].contains(&items[at])).map(|at| &items[at]))
    }),
    ("sprig_sortAlpha", 1, |a| {
        let mut items = to_strings(a.any(0)?);
        items.sort();
        string_list(items)
    }),
];

/// The integers from `start` up to, but excluding, `end`.
pub(in crate::template) fn sequence(start: i64, end: i64, step: i64) -> Result<Vec<i64>, String> {
    let numbers = std::iter::successors(Some(start), |number| number.checked_add(step))
        .take_while(|number| step != 0 && end.cmp(number) == step.cmp(&0));
    if numbers.clone().nth(SEQUENCE_MAX).is_some() {
        return Err(format!("the sequence has more than {SEQUENCE_MAX} numbers"));
    }
    Ok(numbers.collect())
}

/// `sprig_seq [FIRST [STEP]] LAST`, as one string.
fn seq(args: Args) -> Outcome {
    let first = match args.0.len() {
        0 => return ok(""),
        1 => 1,
        _ => args.int(0)?,
    };
    let last = args.int(args.rest().len())?;
    let direction = if last < first { -1 } else { 1 };
    let step = if args.0.len() == 3 { args.int(1)? } else { direction };
    let numbers = sequence(first, last.saturating_add(direction), step)?;
    ok(numbers.iter().map(i64::to_string).collect::<Vec<_>>().join(" "))
}

/// Prints the items of a list, or one value. Missing values are left out.
pub(super) fn to_strings(value: &Value) -> Vec<Vec<u8>> {
    let items =
        if let Value::List(items, _) = value { &items[..] } else { std::slice::from_ref(value) };
    items.iter().filter(|item| **item != Value::Nil).map(Value::printed).collect()
}

fn contains(collection: &Value, item: &Value) -> bool {
    match collection {
        Value::List(items, _) => {
            items.iter().any(|it| it == item || it.compare(item).is_ok_and(|order| order.is_eq()))
        }
        Value::String(_) => collection.to_string().contains(&item.to_string()),
        _ => false,
    }
}

fn count_contained(args: Args) -> Result<usize, String> {
    let collection = args.any(1)?;
    Ok(args.list(0)?.iter().filter(|item| contains(collection, item)).count())
}

const SEQUENCE_MAX: usize = 1_000_000;
