//! The rules for a canonical path. The core checks a request's path before routing. An engine
//! checks the paths in a request body, so that both accept the same names.

/// The longest path.
pub const PATH_BYTES_MAX: usize = 4096;

/// The longest segment. Each segment is encrypted separately in storage, which limits its size.
pub const SEGMENT_BYTES_MAX: usize = 1000;

/// The deepest path. Storage allows twice as many segments, which leaves room for engines'
/// prefixes.
pub const SEGMENTS_MAX: usize = 64;

/// Checks that a path is canonical: segments that are not empty, `.` or `..`, joined by single
/// slashes, without control or invisible characters. A backslash and `%` are ordinary characters.
///
/// # Errors
/// The rule that it breaks.
pub fn check(path: &str) -> Result<(), String> {
    if path.is_empty() {
        return Err("it is empty".into());
    }
    if path.len() > PATH_BYTES_MAX {
        return Err(format!("it is longer than {PATH_BYTES_MAX} bytes"));
    }
    // Every request is checked several times, and few paths have any other byte.
    let is_simple =
        path.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'%' | b'\\'));
    if !is_simple && path.chars().any(is_forbidden) {
        return Err("it has a control character or an invisible character".into());
    }
    if !is_simple && hides_dot_segment(path) {
        return Err("it has a '.' or '..' segment behind a backslash or percent-encoding".into());
    }
    let mut segments = path.as_bytes().split(|byte| *byte == b'/');
    if segments.clone().count() > SEGMENTS_MAX {
        return Err(format!("it has more than {SEGMENTS_MAX} segments"));
    }
    segments.try_for_each(check_segment)
}

fn check_segment(segment: &[u8]) -> Result<(), String> {
    match segment {
        b"" => {
            Err("it has an empty segment; use one '/' between segments and none at either end"
                .into())
        }
        b"." | b".." => Err("it has a '.' or '..' segment".into()),
        _ if segment.len() > SEGMENT_BYTES_MAX => {
            Err(format!("a segment is longer than {SEGMENT_BYTES_MAX} bytes"))
        }
        _ => Ok(()),
    }
}

/// Whether a value may become part of a path: it has no invisible character and no disguised `..`.
#[must_use]
pub fn is_plain(value: &str) -> bool {
    !value.chars().any(is_forbidden) && !hides_dot_segment(value)
}

/// Control and invisible characters would let two different names look the same.
fn is_forbidden(c: char) -> bool {
    if c.is_ascii() {
        return c.is_ascii_control();
    }
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{180e}' | '\u{feff}')
        || matches!(c, '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}')
        || matches!(c, '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}')
}

/// Whether a proxy that decodes the path again, or reads a backslash as a slash, would find a `.` or
/// `..` segment and resolve it to another path than the policy check saw.
fn hides_dot_segment(path: &str) -> bool {
    if !path.contains(['%', '\\']) {
        return false;
    }
    let mut parts = path.split('%');
    let mut decoded = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let code = part.trim_start_matches("25").to_ascii_lowercase();
        match code.split_at_checked(2) {
            Some(("2e", rest)) => decoded.extend([".", rest]),
            Some(("2f" | "5c", rest)) => decoded.extend(["/", rest]),
            _ => decoded.extend(["%", part]),
        }
    }
    decoded.split(['/', '\\']).any(|segment| matches!(segment, "." | ".."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_canonical_paths_are_accepted() {
        let deep = vec!["a"; SEGMENTS_MAX].join("/");
        for path in
            ["a", "a/b", "a b", "a%b", "\u{e4}", "CORP\\svc", "feature%2Fx", "v1%2e2", &deep]
        {
            assert_eq!(check(path), Ok(()), "{path:?}");
        }
        let (long, deep) = ("a".repeat(SEGMENT_BYTES_MAX + 1), format!("{deep}/a"));
        let wide = vec!["a".repeat(SEGMENT_BYTES_MAX); 5].join("/");
        let wrong = ["", "/", "a/", "/a", "a//b", ".", "a/../b", "a\u{200b}", "a\n"];
        let disguised = ["a\\..\\b", "a/%2E%2e/b", "..%2fb", "a%5c.", "%25252e"];
        for path in wrong.into_iter().chain(disguised).chain([long.as_str(), &deep, &wide]) {
            assert!(check(path).is_err(), "{path:?}");
        }
    }
}
