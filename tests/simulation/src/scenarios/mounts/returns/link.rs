//! The link of a silent mount. Its program cuts it between two calls, and the script heals it.

use parking_lot::Mutex;

use super::model::history::Phase;
use crate::event;
use crate::machine::Id;
use crate::network::Net;
use crate::scenarios::mounts::EXPIRY_MS;
use crate::scenarios::pause;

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
        *self.phase.lock() = Phase::Silent;
        self.separate();
    }

    /// Cuts the link once more after the return, for longer than the lease. Nobody else does anything meanwhile, so the
    /// result has to be the same.
    pub async fn relapse(&self, delay_ms: u64) {
        pause(delay_ms).await;
        self.separate();
        pause(EXPIRY_MS).await;
        self.heal();
    }

    fn separate(&self) {
        event!("fault: {} is cut off", self.place);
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
