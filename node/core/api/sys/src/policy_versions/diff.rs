//! A line diff in the unified format.

use std::fmt::Write;
use std::ops::Range;

/// The unchanged lines shown around a change.
const CONTEXT: usize = 3;

/// The most pairs of lines that are compared. A larger changed region is shown as replaced.
const PAIRS_MAX: usize = 4 << 20;

/// A line with its sign: a space, `-` or `+`.
type Edit<'a> = (char, &'a str);

/// The hunks that turn `old` into `new`; empty if they are equal.
pub(super) fn unified(old: &str, new: &str) -> String {
    let [old, new] = [old, new].map(|text| text.split_inclusive('\n').collect::<Vec<_>>());
    let edits = edits(&old, &new);
    let mut hunks: Vec<Range<usize>> = Vec::new();
    for at in (0..edits.len()).filter(|at| edits[*at].0 != ' ') {
        let around = at.saturating_sub(CONTEXT)..edits.len().min(at + CONTEXT + 1);
        match hunks.last_mut() {
            Some(last) if around.start <= last.end => last.end = around.end,
            _ => hunks.push(around),
        }
    }
    let (mut text, mut added, mut removed) = (String::new(), 0, 0);
    for hunk in hunks {
        let lines = &edits[hunk.clone()];
        let [plus, minus] =
            ['+', '-'].map(|sign| lines.iter().filter(|line| line.0 == sign).count());
        let span = |before: usize, count: usize| format!("{},{count}", before + count.min(1));
        let old = span(hunk.start - added, lines.len() - plus);
        let new = span(hunk.start - removed, lines.len() - minus);
        let _ = writeln!(text, "@@ -{old} +{new} @@");
        for (sign, line) in lines {
            let end = if line.ends_with('\n') { "" } else { "\n\\ No newline at end of file\n" };
            let _ = write!(text, "{sign}{line}{end}");
        }
        (added, removed) = (added + plus, removed + minus);
    }
    text
}

fn edits<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<Edit<'a>> {
    let head = old.iter().zip(new).take_while(|(a, b)| a == b).count();
    let tails = old[head..].iter().rev().zip(new[head..].iter().rev());
    let tail = tails.take_while(|(a, b)| a == b).count();
    let changed = align(&old[head..old.len() - tail], &new[head..new.len() - tail]);
    signed(' ', &old[..head]).chain(changed).chain(signed(' ', &old[old.len() - tail..])).collect()
}

/// Keeps a longest common subsequence of the lines.
fn align<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<Edit<'a>> {
    let (mut edits, mut i, mut j) = (Vec::new(), 0, 0);
    if old.len().saturating_mul(new.len()) <= PAIRS_MAX {
        // The subsequence's length for `old[i..]` and `new[j..]`.
        let mut common = vec![0_u16; (old.len() + 1) * (new.len() + 1)];
        let at = |i: usize, j: usize| i * (new.len() + 1) + j;
        for (i, a) in old.iter().enumerate().rev() {
            for (j, b) in new.iter().enumerate().rev() {
                common[at(i, j)] = match a == b {
                    true => common[at(i + 1, j + 1)] + 1,
                    false => common[at(i + 1, j)].max(common[at(i, j + 1)]),
                };
            }
        }
        while i < old.len() && j < new.len() {
            let edit = if old[i] == new[j] {
                (' ', old[i])
            } else if common[at(i + 1, j)] >= common[at(i, j + 1)] {
                ('-', old[i])
            } else {
                ('+', new[j])
            };
            i += usize::from(edit.0 != '+');
            j += usize::from(edit.0 != '-');
            edits.push(edit);
        }
    }
    edits.extend(signed('-', &old[i..]).chain(signed('+', &new[j..])));
    edits
}

fn signed<'a>(sign: char, lines: &[&'a str]) -> impl Iterator<Item = Edit<'a>> {
    lines.iter().map(move |line| (sign, *line))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_changes_get_separate_hunks() {
        let lines = |text: &str| text.replace(' ', "\n");
        let diff = unified(&lines("a b c d e f g h i j "), &lines("x y b c d e f g h i "));
        assert_eq!(
            diff,
            "@@ -1,4 +1,5 @@\n-a\n+x\n+y\n b\n c\n d\n@@ -7,4 +8,3 @@\n g\n h\n i\n-j\n"
        );
        assert_eq!(unified("", "a"), "@@ -0,0 +1,1 @@\n+a\n\\ No newline at end of file\n");
        assert_eq!(unified("a\n", "a\n"), "");
    }

    #[test]
    fn the_edits_contain_both_texts() {
        let text = |bits: usize| (0..bits.ilog2()).map(|at| ["a", "b"][(bits >> at) & 1]).collect();
        let mut texts: Vec<Vec<&str>> = (1..64).map(text).collect();
        texts.extend([vec!["a"; 3000], vec!["b"; 3000]]);
        for (old, new) in texts.iter().flat_map(|old| texts.iter().map(move |new| (old, new))) {
            let edits = edits(old, new);
            let without =
                |sign| edits.iter().filter(move |edit| edit.0 != sign).map(|edit| &edit.1);
            assert!(without('+').eq(old) && without('-').eq(new));
        }
    }
}
