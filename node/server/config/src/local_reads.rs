//! `local_reads`: how stale the state may be from which this node serves reads.

use std::time::Duration;

use crate::ConfigError;
use crate::section::Section;

/// The limits on the age of the state that serves a local read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct LocalReads {
    /// The limit while the leader is reachable.
    pub max_staleness: Duration,
    /// The limit while this node is cut off. It is at least `max_staleness`.
    pub outage_allowance: Duration,
}

pub(crate) fn read(
    root: &mut Section,
    warnings: &mut Vec<String>,
) -> Result<Option<LocalReads>, ConfigError> {
    let Some(mut section) = root.section("local_reads")? else { return Ok(None) };
    let outage_allowance = section.duration("outage_allowance")?;
    let Some(max_staleness) = section.duration("max_staleness")? else {
        return Err(section.missing("max_staleness", STALENESS_EXPECTED));
    };
    if max_staleness < STALENESS_MIN {
        return Err(section.invalid("max_staleness", STALENESS_EXPECTED));
    }
    let outage_allowance = outage_allowance.unwrap_or(max_staleness);
    if outage_allowance < max_staleness {
        return Err(section.invalid("outage_allowance", "at least `max_staleness`"));
    }
    section.finish(warnings)?;
    Ok(Some(LocalReads { max_staleness, outage_allowance }))
}

/// A shorter bound would keep the leader busy with confirmations.
const STALENESS_MIN: Duration = Duration::from_millis(100);
const STALENESS_EXPECTED: &str = "a duration of at least \"100ms\"";

#[cfg(test)]
mod tests {
    use crate::NodeConfig;

    #[test]
    fn an_invalid_limit_is_named() {
        for (block, key) in [
            ("", "max_staleness"),
            (r#"max_staleness = "5ms""#, "max_staleness"),
            (r#"max_staleness = "2s" outage_allowance = "1s""#, "outage_allowance"),
        ] {
            let text =
                format!("listener \"tcp\" {{}}\nstorage \"inmem\" {{}}\nlocal_reads {{ {block} }}");
            let error = NodeConfig::parse(&text, "/".as_ref()).unwrap_err().to_string();
            assert!(error.contains(&format!("local_reads.{key}")), "{error}");
        }
    }
}
