//! Counters of a gateway since its start.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use cairn_gateway::process::UnderWay;
use cairn_ops::metrics::{MetricsWriter, NamedOperations, Operation};
use parking_lot::Mutex;

use crate::exception::Exception;

/// One of the gateway's ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Port {
    /// Calls of Hadoop's RPC.
    Rpc,
    /// Content of files.
    Data,
    /// WebHDFS.
    Http,
}

/// All counters.
#[derive(Debug, Default)]
pub struct Metrics {
    methods: NamedOperations,
    exceptions: Mutex<BTreeMap<&'static str, u64>>,
    connections: [UnderWay; 3],
    read_bytes: AtomicU64,
    written_bytes: AtomicU64,
    rpc_received_bytes: AtomicU64,
    rpc_sent_bytes: AtomicU64,
}

impl Metrics {
    /// Returns the counters of a method that exists: the names that clients make up must not fill the memory.
    pub fn method(&self, name: &str) -> &'static Operation {
        self.methods.named(name)
    }

    /// Counts an exception that a client gets.
    pub fn failed(&self, exception: &Exception) {
        let mut exceptions = self.exceptions.lock();
        *exceptions.entry(exception.class).or_default() += 1;
    }

    /// Returns the open connections of a port.
    pub fn connections(&self, port: Port) -> &UnderWay {
        &self.connections[port as usize]
    }

    /// Counts content of files that was sent to clients, by the data port or WebHDFS.
    pub fn read(&self, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts content of files that came from clients, by the data port or WebHDFS.
    pub fn written(&self, bytes: usize) {
        self.written_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts bytes of calls.
    pub fn rpc_received(&self, bytes: usize) {
        self.rpc_received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts bytes of answers to calls.
    pub fn rpc_sent(&self, bytes: usize) {
        self.rpc_sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub fn write(&self, page: &mut MetricsWriter<'_>) {
        let help = "From a call's request to its answer, by method";
        self.methods.write(page, "cairn_hdfs_call_duration_seconds", help);
        let exceptions = self.exceptions.lock().clone();
        let exceptions =
            exceptions.into_iter().map(|(class, count)| (vec![("class", class.to_owned())], count));
        page.counters("cairn_hdfs_exceptions", "Exceptions that clients got, by class", exceptions);
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        let open = [("rpc", Port::Rpc), ("data", Port::Data), ("http", Port::Http)];
        let open =
            open.map(|(name, port)| (vec![("port", name.to_owned())], self.connections(port).count() as f64));
        page.gauges("cairn_hdfs_connections", "Open connections, by port", open);
        for (name, help, counter) in [
            ("cairn_hdfs_read_bytes", "Content of files sent to clients", &self.read_bytes),
            ("cairn_hdfs_written_bytes", "Content of files taken from clients", &self.written_bytes),
            ("cairn_hdfs_rpc_received_bytes", "Bytes of calls", &self.rpc_received_bytes),
            ("cairn_hdfs_rpc_sent_bytes", "Bytes of answers to calls", &self.rpc_sent_bytes),
        ] {
            page.counter(name, help, read(counter));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use cairn_ops::metrics::{MetricsSource, render};

    use super::*;

    struct Example(Metrics);

    impl MetricsSource for Example {
        fn metrics(&self, page: &mut MetricsWriter<'_>) {
            self.0.write(page);
        }
    }

    #[test]
    fn calls_connections_and_exceptions_are_counted() {
        let metrics = Metrics::default();
        metrics.method("mkdirs").record(true, Duration::from_millis(1));
        metrics.method("mkdirs").record(false, Duration::from_millis(1));
        metrics.failed(&Exception::io("x"));
        metrics.read(7);
        drop(metrics.connections(Port::Data).begin());
        std::mem::forget(metrics.connections(Port::Rpc).begin());
        let text = render(Arc::new(Example(metrics)));
        for line in [
            "cairn_hdfs_call_duration_seconds_count{operation=\"mkdirs\",result=\"error\"} 1",
            "cairn_hdfs_exceptions_total{class=\"java.io.IOException\"} 1",
            "cairn_hdfs_connections{port=\"rpc\"} 1.0",
            "cairn_hdfs_connections{port=\"data\"} 0.0",
            "cairn_hdfs_read_bytes_total 7",
        ] {
            assert!(text.lines().any(|found| found == line), "no {line} in\n{text}");
        }
    }
}
