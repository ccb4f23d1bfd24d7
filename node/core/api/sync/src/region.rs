//! Reads all of a destination's region at once, and finds the copies that are newer than the cluster.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::NamespaceId;
use conclave_history::internal::NewerCopies;
use conclave_kernel::{Error, Kernel};
use conclave_sync_state::{Deletion, Destination, Item, store};

use crate::holds::{self, Holds};
use crate::inventory::Inventory;
use crate::reader::Reader;
use crate::setup::{self, Epoch, Setup};

/// One region of a destination: what its sources yield, its records and its holds.
pub(crate) struct Region<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) inventory: Inventory,
    pub(crate) items: BTreeMap<String, Item>,
    pub(crate) holds: Holds,
}

impl<'a> Region<'a> {
    pub(crate) async fn read(
        kernel: &'a Kernel,
        setup: &'a Setup,
        region: &str,
    ) -> Result<Self, Error> {
        let mut tx = setup::newest(kernel, setup.namespace.id()?)?;
        let reader = Reader { kernel, setup, now_ms: tx.view().stamped_ms().max(kernel.wall_ms()) };
        let is_used = setup.destination.deletion() == Deletion::None
            && setup.destination.regions.iter().any(|it| it == region);
        let associations =
            if is_used { store::associations(&mut tx, setup.id())? } else { Vec::new() };
        let items = store::items(&mut tx, setup.id(), region)?.into_iter();
        let items = items.filter(|it| it.address == setup.address).map(|it| (it.name.clone(), it));
        let (items, holds) = (items.collect(), Holds::load(&mut tx, setup, region)?);
        drop(tx);
        let inventory = Inventory::of(&reader, associations).await;
        Ok(Self { reader, inventory, items, holds })
    }

    pub(crate) fn item(&self, name: &str) -> Item {
        self.reader.setup.item(name, self.items.get(name))
    }

    /// The names whose copies may have a value that the cluster has lost.
    fn newer_copies(&self) -> impl Iterator<Item = &String> {
        let Self { reader, inventory, items, holds } = self;
        let unsurveyed = items.keys().filter(|_| !holds.is_surveyed);
        holds.rows().keys().chain(unsurveyed).filter(|name| {
            let item = self.item(name);
            // The lost history may have sent a name of which this state has no record.
            holds::has_copy(&item) || holds.against(reader, inventory, &item).is_some()
        })
    }
}

/// Lists, for each destination of a namespace, the copies that a restore, a recovery or a promotion
/// may have left newer than their sources. No stored secret shows which values they have.
pub fn newer_copies(kernel: &Kernel, namespace: NamespaceId) -> NewerCopies<'_> {
    Box::pin(async move {
        let mut found = BTreeMap::new();
        if Epoch::of(&kernel.transaction())?.is_first() {
            return Ok(found);
        }
        let destinations = store::destinations(&mut setup::newest(kernel, namespace)?)?;
        for destination in destinations {
            let id = destination.id.clone();
            let names = match of_destination(kernel, namespace, destination).await {
                Ok(names) => names,
                // A destination with unreadable settings must not prevent a leak report.
                Err(_) => {
                    let copies = store::copies(&mut setup::newest(kernel, namespace)?, &id)?;
                    copies.into_iter().map(|it| it.name).collect()
                }
            };
            found.extend((!names.is_empty()).then(|| (id.to_string(), holds::first_names(&names))));
        }
        Ok(found)
    })
}

async fn of_destination(
    kernel: &Kernel,
    namespace: NamespaceId,
    destination: Destination,
) -> Result<BTreeSet<String>, Error> {
    let tx = || setup::newest(kernel, namespace);
    let setup = Setup::new(kernel, &mut tx()?, destination)?;
    let (regions, mut names) = (store::regions(&mut tx()?, &setup.destination)?, BTreeSet::new());
    for region in regions {
        let holds = Holds::load(&mut tx()?, &setup, &region)?;
        // Reading the sources is costly, and few regions have a hold.
        if !holds.is_surveyed || !holds.rows().is_empty() {
            names.extend(Region::read(kernel, &setup, &region).await?.newer_copies().cloned());
        }
    }
    Ok(names)
}
