//! A live leader whose peer port refuses connections. The followers take it for crashed once its
//! heartbeats stop, and replace it during its lease, while clients still reach it.

use std::fmt;

use conclave_testkit::Signal;

use super::{Fault, Injector};

/// What the leader does while its port is closed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Refused {
    /// Its heartbeats are held back.
    Silent,
    Paused,
    /// Its heartbeats arrive.
    Sending,
}

impl Refused {
    pub(super) fn of(fault: &Fault) -> Self {
        [Self::Silent, Self::Paused, Self::Sending][fault.round % 3]
    }
}

impl fmt::Display for Refused {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Silent => "reaches no peer",
            Self::Paused => "is paused",
            Self::Sending => "still reaches its peers",
        })
    }
}

impl Injector<'_> {
    pub(super) fn refuse(&self, fault: &Fault) -> anyhow::Result<()> {
        let (links, leader) = (self.links(), fault.leader);
        links.refuse(leader);
        match Refused::of(fault) {
            Refused::Silent => fault.others.iter().for_each(|&other| links.cut(leader, other)),
            Refused::Paused => self.testbed.cluster.signal(leader, Signal::STOP)?,
            Refused::Sending => {}
        }
        Ok(())
    }
}
