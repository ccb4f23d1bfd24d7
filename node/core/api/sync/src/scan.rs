//! Reads the secrets of some sources into an inventory, a few at a time.

use std::collections::{BTreeSet, VecDeque};

use conclave_mount::path::PATH_BYTES_MAX;
use conclave_sync_state::Source;

use crate::inventory::{Changed, Inventory};
use crate::memory::{Charge, Usage};
use crate::reader::{Problem, Reader};

/// A position in a set of sources. The inventory may change between two steps.
pub(crate) struct Scan {
    /// The sources that it has not begun. A folder sorts before the sources in it.
    sources: BTreeSet<Source>,
    walk: Option<Walk>,
}

/// A position in a folder. It visits the listed secrets and those of the inventory, in order.
struct Walk {
    folder: Source,
    /// The last secret that it has visited; at first, the folder.
    last: Source,
    /// The listed secrets after `last`.
    page: VecDeque<Source>,
    /// The memory of the page.
    memory: Charge,
    has_more_pages: bool,
    listed: usize,
}

impl Scan {
    pub(crate) fn new(sources: BTreeSet<Source>) -> Self {
        Self { sources, walk: None }
    }

    /// Reads the next few secrets. Returns whether more may follow.
    pub(crate) async fn step(
        &mut self,
        inventory: &mut Inventory,
        reader: &Reader<'_>,
        changed: &mut Changed,
    ) -> bool {
        for index in 0..STEP_SECRETS {
            if index % YIELD_SECRETS == 0 {
                conclave_ports::yield_once().await;
            }
            let Some(walk) = &mut self.walk else {
                let Some(source) = self.sources.pop_first() else { return false };
                if source.is_folder() {
                    self.walk = Some(Walk::new(source, inventory.usage()));
                } else {
                    inventory.refresh(reader, &source, changed).await;
                }
                continue;
            };
            let Some(secret) = walk.next(inventory, reader).await else {
                self.walk = None;
                continue;
            };
            let is_read_later =
                inventory.covering(&secret).any(|it| self.sources.contains(&it.source));
            if !is_read_later {
                inventory.refresh(reader, &secret, changed).await;
            }
        }
        true
    }
}

impl Walk {
    fn new(folder: Source, usage: &Usage) -> Self {
        let (last, memory) = (folder.clone(), Charge::new(usage.clone()));
        Self { folder, last, page: VecDeque::new(), memory, has_more_pages: true, listed: 0 }
    }

    /// Returns the next secret to read, and lists another page if needed. It includes the secrets
    /// that only the inventory has, so that their deletion is noticed.
    async fn next(&mut self, inventory: &mut Inventory, reader: &Reader<'_>) -> Option<Source> {
        if self.page.is_empty() && self.has_more_pages {
            self.has_more_pages = false;
            let problem = match inventory.is_associated(&self.folder) {
                true => self.list(reader).await.err(),
                false => None,
            };
            if !self.has_more_pages {
                inventory.set_folder_problem(&self.folder, problem);
            }
        }
        let known = inventory.secret_after(&self.folder, &self.last);
        let known = known.filter(|known| self.page.front().is_none_or(|listed| *known < listed));
        self.last = known.cloned().or_else(|| self.page.pop_front())?;
        Some(self.last.clone())
    }

    /// Lists the next page of the folder, with no more secrets than the memory limit allows.
    async fn list(&mut self, reader: &Reader<'_>) -> Result<(), Problem> {
        if self.listed >= FOLDER_SECRETS_MAX {
            let message = format!("the folder has more than {FOLDER_SECRETS_MAX} secrets");
            return Err(Problem::of(&self.folder, message, true));
        }
        let limit = page_size(self.memory.usage().room()).min(FOLDER_SECRETS_MAX - self.listed);
        let (page, has_more) = reader.folder(&self.folder, &self.last, limit).await?;
        self.memory.resize(page.iter().map(|it| SOURCE_BYTES + it.name.len()).sum());
        self.listed += page.len();
        (self.page, self.has_more_pages) = (page.into(), has_more);
        Ok(())
    }
}

/// Returns how many secrets to list at once, so that even the longest names fit into `room` bytes.
/// It is at least 1, so that a scan at the memory limit still finds deletions.
pub fn page_size(room: usize) -> usize {
    (room / (SOURCE_BYTES + PATH_BYTES_MAX)).clamp(1, PAGE_SECRETS_MAX)
}

const FOLDER_SECRETS_MAX: usize = 100_000;
#[doc(hidden)]
pub const PAGE_SECRETS_MAX: usize = 1024;
/// The memory of a listed secret besides its name.
const SOURCE_BYTES: usize = 96;
/// A change waits for at most this many reads of a scan.
const STEP_SECRETS: usize = 64;
const YIELD_SECRETS: usize = 16;
