//! The link of a silent mount. Its program cuts it between two calls, and the script heals it.

use parking_lot::Mutex;

use super::model::history::Phase;
use crate::event;
use crate::machine::Id;
use crate::network::Net;

pub struct Link {
    net: Net,
    place: Id,
    servers: Vec<Id>,
    phase: Mutex<Phase>,
}

impl Link {
    pub fn new(net: Net, place: Id, servers: Vec<Id>) -> Link {
        Link { net, place, servers, phase: Mutex::default() }
    }

    pub fn phase(&self) -> Phase {
        *self.phase.lock()
    }

    pub fn cut(&self) {
        event!("fault: {} is cut off", self.place);
        *self.phase.lock() = Phase::Silent;
        for &server in &self.servers {
            self.net.cut(self.place, server);
            self.net.cut(server, self.place);
        }
    }

    /// Drops what the mount has sent since the cut. Otherwise that arrives when the link is back.
    pub fn reset(&self) {
        self.servers.iter().for_each(|&server| self.net.reset(self.place, server, 100));
    }

    pub fn heal(&self) {
        *self.phase.lock() = Phase::Returned;
        for &server in &self.servers {
            self.net.heal(self.place, server);
            self.net.heal(server, self.place);
        }
    }
}
