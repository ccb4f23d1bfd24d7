//! The compiled matcher: a tree over the segments of patterns, in which `+` is a branch of its own.
//!
//! Nodes exist only where patterns branch or end, so there are at most two per pattern. Each path
//! segment costs one hash lookup, plus one per length of a stem (`app-*`) that could win. The `+`
//! branches are searched afterwards, deepest first. Each node stores the best rank below it, which
//! prunes branches that cannot win.

use std::cmp::Reverse;

use foldhash::HashMap;

use crate::pattern::{ANY_SEGMENT, Pattern, first_segment};

/// A pattern's priority within its [`Trie`]; the greater wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank(pub(crate) u32);

/// Patterns, each with a rank. Nothing iterates over its hash tables.
#[derive(Debug)]
pub(crate) struct Trie {
    /// Index 0 is the root.
    nodes: Vec<Node>,
}

type NodeId = usize;

const ROOT: NodeId = 0;

/// The patterns that begin with the same segments.
#[derive(Debug, Default)]
struct Node {
    /// The compressed segments after the edge from the parent, each with a trailing slash.
    run: Box<str>,
    /// The children for literal segments.
    children: HashMap<Box<str>, NodeId>,
    /// The child for `+`.
    plus: Option<NodeId>,
    /// The pattern that ends here.
    terminal: Option<Rank>,
    /// The pattern whose next segment is just `*`, which is the common case.
    bare_glob: Option<Rank>,
    /// The patterns whose next segment is a stem followed by `*`.
    globs: Globs,
    /// The best rank here and below.
    best: Option<Rank>,
    /// Whether a rule at or below this node grants anything.
    grants: bool,
    /// Whether a rule strictly below this node grants anything.
    grants_below: bool,
}

/// Patterns that differ only in their stem, the text between the last slash and `*`.
#[derive(Debug, Default)]
struct Globs {
    by_stem: HashMap<Box<str>, Rank>,
    /// The best rank for each stem length, longest first.
    lengths: Vec<(usize, Rank)>,
}

/// Where a path ends relative to a node.
#[derive(Clone, Copy)]
enum Reach<'p> {
    /// It ends within the node's run.
    Short,
    /// It ends at the node.
    End,
    /// It continues with this segment and remainder.
    Beyond(&'p str, Option<&'p str>),
}

impl Trie {
    pub(crate) fn new() -> Self {
        Self { nodes: vec![Node::default()] }
    }

    /// Adds a pattern, noting whether its rule grants anything.
    pub(crate) fn insert(&mut self, pattern: &Pattern, rank: Rank, grants: bool) {
        let mut segments = pattern.literal().split('/');
        let stem = if pattern.is_glob() { segments.next_back() } else { None };
        let joined: String = segments.flat_map(|segment| [segment, "/"]).collect();
        let (mut at, mut rest) = (ROOT, joined.as_str());
        while let Some((segment, after)) = rest.split_once('/') {
            self.nodes[at].record_pattern(rank, grants, true);
            at = self.descend(at, segment, after);
            rest = &after[self.nodes[at].run.len()..];
        }
        let end = &mut self.nodes[at];
        end.record_pattern(rank, grants, stem.is_some());
        match stem {
            None => end.terminal = end.terminal.max(Some(rank)),
            Some("") => end.bare_glob = end.bare_glob.max(Some(rank)),
            Some(stem) => end.globs.insert(stem, rank),
        }
    }

    /// The best rank among the patterns that match `path`.
    pub(crate) fn best(&self, path: &str) -> Option<Rank> {
        let mut best = None;
        self.search(path, |node, reach| {
            best = match reach {
                Reach::Short => best,
                Reach::End => best.max(node.terminal),
                Reach::Beyond(segment, _) => node.globs.best(segment, best.max(node.bare_glob)),
            };
            node.best > best
        });
        best
    }

    /// Whether a rule grants anything below `directory`, which is empty or ends in a slash. A `*`
    /// above the directory does not count.
    pub(crate) fn grants_below(&self, directory: &str) -> bool {
        let Some(path) = directory.strip_suffix('/') else { return self.nodes[ROOT].grants_below };
        let mut grants = false;
        self.search(path, |node, reach| {
            grants |= match reach {
                Reach::Short => node.grants,
                Reach::End => node.grants_below,
                Reach::Beyond(..) => false,
            };
            !grants && node.grants_below
        });
        grants
    }

    /// Visits each node along `path`, descending only if `visit` returns `true`.
    fn search(&self, path: &str, mut visit: impl FnMut(&Node, Reach<'_>) -> bool) {
        let mut pending = Vec::new();
        let mut next = Some((ROOT, Some(path)));
        while let Some((at, rest)) = next.take().or_else(|| pending.pop()) {
            let node = &self.nodes[at];
            if let Some(reach) = node.reach(rest)
                && visit(node, reach)
                && let Reach::Beyond(segment, rest) = reach
            {
                pending.extend(node.plus.map(|plus| (plus, rest)));
                next = node.children.get(segment).map(|child| (*child, rest));
            }
        }
    }

    /// Finds or creates the child for `segment`, with a run that is a prefix of `after`.
    fn descend(&mut self, at: NodeId, segment: &str, after: &str) -> NodeId {
        let unused = self.nodes.len();
        let child = self.nodes[at].branch(segment, unused);
        if child == unused {
            self.nodes.push(Node { run: after.into(), ..Node::default() });
        }
        let both = self.nodes[child].run.split_inclusive('/').zip(after.split_inclusive('/'));
        let shared = both.take_while(|(own, other)| own == other).map(|(own, _)| own.len()).sum();
        self.split(child, shared);
        child
    }

    /// Splits a node's run after `bytes`, moving its contents to a new child.
    fn split(&mut self, at: NodeId, bytes: usize) {
        let Node { run, best, grants, .. } = &self.nodes[at];
        let Some((segment, lower_run)) = run[bytes..].split_once('/') else { return };
        let (best, grants, run, lower_run) =
            (*best, *grants, run[..bytes].into(), lower_run.into());
        let mut upper = Node { run, best, grants, grants_below: grants, ..Node::default() };
        upper.branch(segment, self.nodes.len());
        let lower = std::mem::replace(&mut self.nodes[at], upper);
        self.nodes.push(Node { run: lower_run, ..lower });
    }
}

impl Node {
    /// Matches `rest` against the run; `None` if they diverge.
    fn reach<'p>(&self, mut rest: Option<&'p str>) -> Option<Reach<'p>> {
        let mut run = &*self.run;
        while let (part, Some(later)) = first_segment(run) {
            let Some((segment, after)) = rest.map(first_segment) else { return Some(Reach::Short) };
            if part != segment && part != ANY_SEGMENT {
                return None;
            }
            (run, rest) = (later, after);
        }
        Some(rest.map(first_segment).map_or(Reach::End, |(next, after)| Reach::Beyond(next, after)))
    }

    /// Returns the child for `segment`, inserting `new` if there is none.
    fn branch(&mut self, segment: &str, new: NodeId) -> NodeId {
        match segment {
            ANY_SEGMENT => *self.plus.get_or_insert(new),
            _ => *self.children.entry(segment.into()).or_insert(new),
        }
    }

    /// Records a pattern that ends at this node or `continues` below it.
    fn record_pattern(&mut self, rank: Rank, grants: bool, continues: bool) {
        self.best = self.best.max(Some(rank));
        self.grants |= grants;
        self.grants_below |= grants && continues;
    }
}

impl Globs {
    fn insert(&mut self, stem: &str, rank: Rank) {
        let known = self.by_stem.entry(stem.into()).or_insert(rank);
        *known = rank.max(*known);
        let found = self.lengths.binary_search_by_key(&Reverse(stem.len()), |l| Reverse(l.0));
        match found {
            Ok(at) => self.lengths[at].1 = rank.max(self.lengths[at].1),
            Err(at) => self.lengths.insert(at, (stem.len(), rank)),
        }
    }

    /// The best of `best` and the ranks of the stems that `segment` begins with.
    fn best(&self, segment: &str, mut best: Option<Rank>) -> Option<Rank> {
        for (length, rank_max) in &self.lengths {
            if Some(*rank_max) > best
                && let Some(stem) = segment.get(..*length)
            {
                best = best.max(self.by_stem.get(stem).copied());
            }
        }
        best
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ranks the patterns from 1 upwards. The first grants nothing.
    fn trie(patterns: &[&str]) -> Trie {
        let mut trie = Trie::new();
        for (rank, text) in (1..).zip(patterns) {
            trie.insert(&Pattern::new(text).unwrap(), Rank(rank), rank != 1);
        }
        trie
    }

    #[test]
    fn a_pattern_without_wildcards_matches_itself_alone() {
        let paths = ["kv/apple", "kv/apply", "kv/app", "kv/b/", "kv"];
        let trie = trie(&paths);
        for (rank, path) in (1..).zip(paths) {
            assert_eq!(trie.best(path), Some(Rank(rank)), "{path}");
        }
        for path in ["", "k", "kv/", "kv/appl", "kv/apples", "kv/b", "kw"] {
            assert_eq!(trie.best(path), None, "{path}");
        }
    }

    #[test]
    fn the_best_rank_wins_through_every_branch() {
        let trie = trie(&["*", "a/*", "+/b/c", "a/+/c", "a/b/+", "a/+/+", "a/+/"]);
        for (path, rank) in
            [("x", 1), ("a/", 2), ("x/b/c", 3), ("a/x/c", 6), ("a/b/c", 6), ("a/b/", 7), ("b/a", 1)]
        {
            assert_eq!(trie.best(path), Some(Rank(rank)), "{path}");
        }
        assert_eq!(Trie::new().best("a"), None);
    }

    #[test]
    fn the_best_stem_wins_whatever_its_length() {
        let trie = trie(&["kv/apple*", "kv/a*", "kv/b*", "kv/bé*"]);
        for (path, rank) in [("kv/apples/x", 2), ("kv/béa", 4), ("kv/baé", 3), ("kv/b", 3)] {
            assert_eq!(trie.best(path), Some(Rank(rank)), "{path}");
        }
        for path in ["kv", "kv/", "kv/é", "kv/x/a"] {
            assert_eq!(trie.best(path), None, "{path}");
        }
    }

    #[test]
    fn grants_below_finds_rules_under_a_directory() {
        let trie = trie(&["deny/x", "kv/data/a", "auth/+/login", "all/*", "bare"]);
        for (directory, expected) in [
            ("", true),
            ("kv/", true),
            ("kv/x/", false),
            ("deny/", false),
            ("auth/any/", true),
            ("auth/any/x/", false),
            ("all/", true),
            ("all/x/", false),
            ("bare/", false),
        ] {
            assert_eq!(trie.grants_below(directory), expected, "{directory}");
        }
    }

    /// Otherwise a policy author could exhaust the server's memory with slashes.
    #[test]
    fn a_pattern_takes_two_nodes_at_most_however_long_it_is() {
        for segment in ["/", "/a", "/+"] {
            let text = |number| format!("{}/{number}{}", number / 2, segment.repeat(1000));
            let texts: Vec<_> = (0..100).map(text).collect();
            let trie = trie(&texts.iter().map(String::as_str).collect::<Vec<_>>());
            assert!(trie.nodes.len() <= 1 + 2 * texts.len(), "{}", trie.nodes.len());
            assert_eq!(trie.best(&texts[99]), Some(Rank(100)));
        }
    }

    proptest::proptest! {
        #[test]
        fn the_trie_agrees_with_a_linear_scan(
            texts in proptest::collection::vec(r"(a|ab|\+)(/(a|ab|\+|)){0,4}(/\*|/a\*)?", 1..8),
            path in "(a|ab|x)(/(a|ab|x|)){0,5}",
        ) {
            let trie = trie(&texts.iter().map(String::as_str).collect::<Vec<_>>());
            let ranked = || (1..).map(Rank).zip(texts.iter().map(|t| Pattern::new(t).unwrap()));
            let best = ranked().filter(|(_, pattern)| pattern.matches(&path)).last();
            assert_eq!(trie.best(&path), best.map(|(rank, _)| rank));
            let is_below = |pattern: &Pattern| {
                let mut parts = pattern.literal().split('/');
                let fits = |own| parts.next().is_some_and(|part| part == own || part == "+");
                path.split('/').all(fits) && parts.next().is_some()
            };
            let grants = ranked().skip(1).any(|(_, pattern)| is_below(&pattern));
            assert_eq!(trie.grants_below(&format!("{path}/")), grants);
        }
    }

    /// Counts visited nodes instead of time, so the result does not depend on the machine.
    #[test]
    fn search_steps_do_not_grow_with_the_number_of_patterns() {
        for shape in ["team/data/app-N", "team/N/*", "team/+/app-N", "team/+/app-N*"] {
            let steps = [10, 10_000].map(|count| {
                let texts: Vec<_> =
                    (0..count).map(|n| shape.replace('N', &n.to_string())).collect();
                let trie = trie(&texts.iter().map(String::as_str).collect::<Vec<_>>());
                let mut steps = 0;
                trie.search(&texts[count - 1].replace(['+', '*'], "x"), |_, _| {
                    steps += 1;
                    true
                });
                steps
            });
            assert_eq!(steps[0], steps[1], "{shape}");
        }
    }
}
