//! Work that is tried again and again: its log says once that it fails, and once that it goes on.

use std::time::Duration;

use conclave_core::Error;

/// How often in a row it has failed.
#[derive(Default)]
pub(super) struct Setbacks(u32);

impl Setbacks {
    /// Notes what a try came to, and logs it where that is news. `what` begins a sentence.
    pub(super) fn tell<T>(&mut self, what: &str, outcome: &Result<T, Error>) {
        if !self.note(outcome.is_err()) {
            return;
        }
        match outcome {
            Ok(_) => tracing::info!("{what} has resumed"),
            Err(error) => tracing::warn!(
                %error,
                "{what} failed; retrying until it succeeds"
            ),
        }
    }

    /// True where the try before came to the other.
    fn note(&mut self, failed: bool) -> bool {
        let before = self.0 > 0;
        self.0 = if failed { self.0.saturating_add(1) } else { 0 };
        before != failed
    }

    /// How long to wait for the next try: longer and longer where it fails.
    pub(super) fn pause(&self, usual: Duration) -> Duration {
        usual.saturating_mul(1 << self.0.min(8)).min(usual.max(PAUSE_MAX))
    }
}

/// So soon is noticed that it works again.
const PAUSE_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_news_once_and_so_is_its_end() {
        let mut setbacks = Setbacks::default();
        let outcomes = [false, true, true, true, false, false, true];
        let news = outcomes.map(|failed| setbacks.note(failed));
        assert_eq!(news, [false, true, false, false, true, false, true]);
    }

    #[test]
    fn pauses_grow_up_to_a_bound() {
        let (mut setbacks, usual) = (Setbacks::default(), Duration::from_millis(200));
        assert_eq!(setbacks.pause(usual), usual);
        let pauses = [(); 6].map(|()| {
            setbacks.note(true);
            setbacks.pause(usual).as_millis()
        });
        assert_eq!(pauses, [400, 800, 1600, 3200, 5000, 5000]);
        setbacks.note(false);
        assert_eq!(setbacks.pause(usual), usual);
    }
}
