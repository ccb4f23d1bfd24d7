//! The results of a run, and their check against the limits.

use std::time::Duration;

use super::writers::WriteStats;

/// Growth of a node's resident memory over a step, in MiB.
pub(crate) struct Growth {
    pub(crate) step: &'static str,
    pub(crate) node: String,
    /// The baseline.
    pub(crate) from_mib: f64,
    pub(crate) peak_mib: f64,
}

impl Growth {
    /// Compares the peak of `samples`, in KiB, with the baseline `from_kib`.
    pub(crate) fn over(step: &'static str, node: &str, from_kib: u64, samples: &[u64]) -> Self {
        let peak = samples.iter().copied().max().unwrap_or(from_kib);
        let mib = |kib: u64| kib as f64 / 1024.0;
        Self { step, node: node.to_owned(), from_mib: mib(from_kib), peak_mib: mib(peak) }
    }

    pub(crate) fn mib(&self) -> f64 {
        (self.peak_mib - self.from_mib).max(0.0)
    }
}

/// A learner that caught up under the default snapshot settings.
pub(crate) struct Learner {
    pub(crate) catch_up: Duration,
    pub(crate) writes: WriteStats,
    pub(crate) errors: u64,
    pub(crate) skipped: u64,
}

pub(crate) struct Report {
    /// The longest time to apply one entry.
    pub(crate) apply: Duration,
    pub(crate) growths: Vec<Growth>,
    pub(crate) baseline: WriteStats,
    pub(crate) building: WriteStats,
    pub(crate) build: Duration,
    pub(crate) installing: WriteStats,
    pub(crate) catch_up: Duration,
    pub(crate) rebuild: Duration,
    pub(crate) learner: Option<Learner>,
    pub(crate) errors: u64,
    pub(crate) skipped: u64,
}

/// The limits that `--check` enforces.
pub(crate) struct Limits {
    pub(crate) growth_mib: f64,
    pub(crate) cap_mib: f64,
    /// Limits the time to apply an entry, and how far a write gap may exceed the baseline's
    /// longest.
    pub(crate) pause: Duration,
}

impl Report {
    pub(crate) fn print(&self) {
        println!("\n| step | node | baseline MiB | peak MiB | growth |\n|---|---|---|---|---|");
        for growth in &self.growths {
            let Growth { step, node, from_mib, peak_mib } = growth;
            println!("| {step} | {node} | {from_mib:.0} | {peak_mib:.0} | {:.0} |", growth.mib());
        }
        println!(
            "\n| during | writes/s | longest gap ms | gap ended at s | p99 ms |\n|---|---|---|---|---|"
        );
        row("the baseline", &self.baseline);
        row("the snapshot build", &self.building);
        row("snapshot transfer, installation and catch-up", &self.installing);
        if let Some(learner) = &self.learner {
            row("the same, default snapshot settings", &learner.writes);
        }
        println!(
            "\nbuilt in {:.1} s, caught up after {:.1} s, rebuilt in {:.1} s; {} writes failed, {} \
             were not sent in time",
            self.build.as_secs_f64(),
            self.catch_up.as_secs_f64(),
            self.rebuild.as_secs_f64(),
            self.errors,
            self.skipped,
        );
        println!("no entry took longer than {:.0?} to be applied", self.apply);
        if let Some(Learner { catch_up, errors, skipped, .. }) = &self.learner {
            println!(
                "under the default snapshot settings caught up after {:.1} s; {errors} writes \
                 failed, {skipped} were not sent in time",
                catch_up.as_secs_f64(),
            );
        }
    }

    /// Describes each exceeded limit.
    pub(crate) fn violations(&self, limits: &Limits) -> Vec<String> {
        let mut violations = Vec::new();
        for growth in &self.growths {
            let Growth { step, node, peak_mib, .. } = growth;
            if growth.mib() > limits.growth_mib {
                violations.push(format!("{node} grew by {:.0} MiB during: {step}", growth.mib()));
            }
            if *peak_mib > limits.cap_mib {
                violations.push(format!("{node} used {peak_mib:.0} MiB during: {step}"));
            }
        }
        let learner = self.learner.as_ref().map(|learner| ("a learner caught up", &learner.writes));
        let spans =
            [("a snapshot was built", &self.building), ("a snapshot was sent", &self.installing)];
        for (what, writes) in spans.into_iter().chain(learner) {
            let pause = writes.gap.saturating_sub(self.baseline.gap);
            if pause > limits.pause {
                violations.push(format!("writes paused {pause:?} longer while {what}"));
            }
        }
        if self.apply > limits.pause {
            violations.push(format!("an entry took {:.0?} to be applied", self.apply));
        }
        let errors = self.errors + self.learner.as_ref().map_or(0, |learner| learner.errors);
        if errors > 0 {
            violations.push(format!("{errors} writes failed"));
        }
        violations
    }
}

fn row(what: &str, writes: &WriteStats) {
    let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
    println!(
        "| {what} | {:.0} | {:.0} | {:.1} | {:.0} |",
        writes.per_second,
        ms(writes.gap),
        writes.gap_end.as_secs_f64(),
        ms(writes.latency_p99)
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_exceeded_limit_is_reported() {
        let limits =
            Limits { growth_mib: 128.0, cap_mib: 512.0, pause: Duration::from_millis(100) };
        let mut report = Report {
            apply: Duration::ZERO,
            growths: vec![Growth::over("build", "node-1", 102_400, &[110_000, 220_000])],
            baseline: WriteStats::default(),
            building: WriteStats { gap: Duration::from_millis(90), ..WriteStats::default() },
            build: Duration::ZERO,
            installing: WriteStats::default(),
            catch_up: Duration::ZERO,
            rebuild: Duration::ZERO,
            learner: None,
            errors: 0,
            skipped: 0,
        };
        assert_eq!(report.violations(&limits), Vec::<String>::new());
        report.growths.push(Growth::over("build", "node-2", 0, &[132_000]));
        report.building.gap = Duration::from_millis(110);
        report.apply = Duration::from_millis(110);
        assert_eq!(report.violations(&limits).len(), 3);
    }
}
