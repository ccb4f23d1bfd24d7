//! A client that keeps writing while the cluster changes.

use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use conclave_testkit::{Api, wait_until};
use serde_json::{Value, json};

/// Writes numbered secrets until it is dropped. It does not repeat a failed write.
pub(crate) struct Writer {
    prefix: String,
    /// The number of each acknowledged write, and when it was acknowledged.
    writes: Arc<Mutex<Vec<(usize, Instant)>>>,
}

impl Writer {
    #[expect(clippy::disallowed_methods, reason = "tests with real processes run in real time")]
    pub(crate) fn start(api: Api, prefix: &str) -> Self {
        let writer = Self { prefix: prefix.to_owned(), writes: Arc::default() };
        let (prefix, writes) = (prefix.to_owned(), Arc::downgrade(&writer.writes));
        thread::spawn(move || {
            for number in 0.. {
                let path = format!("secret/data/{prefix}/{number}");
                let (status, _) = api.request("POST", &path, json!({"data": {"value": CANARY}}));
                let Some(writes) = writes.upgrade() else { return };
                writes.lock().unwrap().extend((status == 200).then(|| (number, Instant::now())));
                thread::sleep(Duration::from_millis(20));
            }
        });
        writer.wait_for_progress();
        writer
    }

    /// Waits until a write that began after this call is acknowledged.
    pub(crate) fn wait_for_progress(&self) {
        let count = || self.writes.lock().unwrap().len();
        let before = count();
        wait_until("acknowledged writes", || count() > before + 1);
    }

    /// Checks that writing still works and that `reader` has every acknowledged write. Prints the
    /// longest pause.
    pub(crate) fn verify(self, reader: &Api) {
        self.wait_for_progress();
        let (prefix, writes) = (self.prefix, self.writes.lock().unwrap().clone());
        let list =
            reader.retrying(&[503]).ok("LIST", &format!("secret/metadata/{prefix}"), Value::Null);
        let keys = list["data"]["keys"].as_array().unwrap();
        for (number, _) in &writes {
            assert!(keys.contains(&number.to_string().into()), "{prefix}/{number} is lost");
        }
        let pause = writes.windows(2).map(|pair| pair[1].1 - pair[0].1).max().unwrap();
        let failed = writes.last().unwrap().0 + 1 - writes.len();
        println!("{prefix}: {} writes, {failed} failed, longest pause {pause:.2?}", writes.len());
    }
}

/// The value of every secret.
pub(crate) const CANARY: &str = "canary-5f1c9e";
