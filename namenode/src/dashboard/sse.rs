//! Sends one sample a second to all open pages. Samples are taken only while a page is open.

use std::sync::Arc;
use std::time::Duration;

use cairn_ops::http::{HttpResponse, SseSender};
use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::watch;

/// Interval between two samples.
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of pages that receive samples.
const MAX_SUBSCRIBERS: usize = 32;

/// Takes a sample: a line of JSON.
pub type SampleFn = Arc<dyn Fn() -> BoxFuture<'static, String> + Send + Sync>;

/// Takes samples and sends them to pages.
#[derive(Clone)]
pub struct SamplePublisher {
    sample_fn: SampleFn,
    samples: Arc<watch::Sender<Arc<str>>>,
    running: Arc<Mutex<bool>>,
}

impl SamplePublisher {
    /// Creates a publisher that takes no samples before a page opens.
    pub fn new(sample_fn: SampleFn) -> SamplePublisher {
        SamplePublisher {
            sample_fn,
            samples: Arc::new(watch::Sender::new("".into())),
            running: Arc::default(),
        }
    }

    /// Returns a stream of samples.
    pub fn subscribe(&self) -> HttpResponse {
        let mut running = self.running.lock();
        if self.samples.receiver_count() >= MAX_SUBSCRIBERS {
            return HttpResponse::text(StatusCode::SERVICE_UNAVAILABLE, "too many pages are open\n");
        }
        let (answer, events) = HttpResponse::events();
        if !*running {
            // The last sample dates from when a page was last open.
            self.samples.send_replace("".into());
        }
        cairn_host::spawn(forward(self.samples.subscribe(), events));
        if !*running {
            *running = true;
            cairn_host::spawn(self.clone().run());
        }
        answer
    }

    async fn run(self) {
        let mut tick = tokio::time::interval(SAMPLE_INTERVAL);
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            tick.tick().await;
            let sample = (self.sample_fn)().await;
            let mut running = self.running.lock();
            if self.samples.receiver_count() == 0 {
                *running = false;
                return;
            }
            drop(running);
            self.samples.send_replace(sample.into());
        }
    }
}

/// Sends each latest sample to a page; a sample that is replaced while another is being sent is skipped.
async fn forward(mut samples: watch::Receiver<Arc<str>>, events: SseSender) {
    loop {
        let sample = samples.borrow_and_update().clone();
        if !sample.is_empty() && events.send(&sample).await.is_err() {
            return;
        }
        if samples.changed().await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_page_gets_no_sample_of_the_time_before_it_was_open() {
        let taken = Arc::new(AtomicU32::new(0));
        let counter = taken.clone();
        let publisher = SamplePublisher::new(Arc::new(move || {
            let number = counter.fetch_add(1, Ordering::Relaxed);
            Box::pin(async move { number.to_string() })
        }));
        let first = publisher.subscribe();
        tokio::time::sleep(SAMPLE_INTERVAL * 2).await;
        drop(first);
        tokio::time::sleep(SAMPLE_INTERVAL * 10).await;
        assert!(!*publisher.running.lock(), "no page is open");
        let _second = publisher.subscribe();
        assert!(publisher.samples.borrow().is_empty());
        let before = taken.load(Ordering::Relaxed);
        tokio::time::sleep(SAMPLE_INTERVAL / 2).await;
        assert_eq!(&**publisher.samples.borrow(), before.to_string());
    }
}
