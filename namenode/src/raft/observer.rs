//! A look at the namespace after each entry of the log, for the checks of a simulation.

use std::fmt;
use std::sync::Arc;

use cairn_metadata::store::View;

type Observe = dyn Fn(u64, &dyn View) + Send + Sync;

/// A function that gets the index of each entry that is applied, and the namespace after it.
#[derive(Clone)]
pub struct Observer(pub(super) Arc<Observe>);

impl Observer {
    /// Wraps a function. The state machine waits for it.
    pub fn new(observe: impl Fn(u64, &dyn View) + Send + Sync + 'static) -> Observer {
        Observer(Arc::new(observe))
    }
}

impl fmt::Debug for Observer {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Observer")
    }
}
