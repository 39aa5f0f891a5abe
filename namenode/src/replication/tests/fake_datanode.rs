//! A datanode that keeps its replicas in a map.

use cairn_proto::inventory::{range_of, reported};
use cairn_proto::storage_class::StorageClass;

use super::*;

/// A datanode's stream; it ends when dropped.
pub(super) struct FakeDatanode {
    pub up: mpsc::Sender<Result<DatanodeMessage, Status>>,
    pub task: tokio::task::JoinHandle<Option<Error>>,
    /// Number of copies that are to fail.
    pub failing: Arc<Mutex<u32>>,
    /// The disk does not respond, and the datanode has noticed.
    pub hung: Arc<Mutex<bool>>,
    /// The space that heartbeats report.
    pub space: Arc<Mutex<DiskSpace>>,
    /// Number of replicas that it has listed in pages that were ordered.
    pub listed: Arc<Mutex<usize>>,
    pub classes: Arc<Mutex<FakeClasses>>,
}

/// The storage classes of a datanode.
#[derive(Debug, Default)]
pub(super) struct FakeClasses {
    /// Of its disks. A replica is on the first, unless an order has put it elsewhere.
    pub disks: Vec<StorageClass>,
    /// The free bytes of the disks of some classes, instead of those of the datanode.
    pub available: BTreeMap<StorageClass, u64>,
    /// The disk of such replicas, by chunk.
    placed: BTreeMap<u64, usize>,
    /// Number of orders about replicas.
    pub orders: usize,
    /// Of those, the ones that asked for a class.
    pub moves: usize,
}

impl FakeClasses {
    pub fn of(&self, chunk: u64) -> StorageClass {
        self.disks.get(self.placed.get(&chunk).copied().unwrap_or(0)).copied().unwrap_or_default()
    }

    /// Follows an order, and returns the class for its result.
    fn execute(&mut self, order: &control::Order) -> u64 {
        let (chunk, class) = match &order.kind {
            Some(order::Kind::Seal(seal)) => (seal.chunk, 0),
            Some(order::Kind::Delete(delete)) => (delete.chunk, 0),
            Some(order::Kind::Copy(copy)) => (copy.chunk, copy.storage_class),
            Some(order::Kind::Gather(gather)) => (gather.chunk, gather.storage_class),
            Some(order::Kind::Compute(compute)) => (compute.chunk, compute.storage_class),
            Some(order::Kind::Relocate(relocate)) => (relocate.chunk, relocate.storage_class),
            _ => return 0,
        };
        self.orders += 1;
        self.moves += usize::from(class != 0);
        if let Some(disk) = self.disks.iter().position(|disk| disk.number() == class) {
            self.placed.insert(chunk, disk);
        }
        self.of(chunk).number()
    }
}

impl Drop for FakeDatanode {
    fn drop(&mut self) {
        self.task.abort();
    }
}

pub(super) fn up(kind: datanode_message::Kind) -> Result<DatanodeMessage, Status> {
    Ok(DatanodeMessage { kind: Some(kind) })
}

impl FakeDatanode {
    pub async fn start(cluster: &TestLeader, number: u32, register: Register) -> Result<FakeDatanode, Error> {
        let listed = Arc::new(Mutex::new(0));
        let (up_sender, up_receiver) = mpsc::channel(64);
        let (down_sender, mut down) = mpsc::channel(256);
        let shared = cluster.replication.0.clone();
        tokio::spawn(async move {
            datanode_stream::serve(&shared, ReceiverStream::new(up_receiver), down_sender).await;
        });
        up_sender.send(up(datanode_message::Kind::Register(register))).await.unwrap();
        let first: NamenodeMessage = down.recv().await.unwrap().unwrap();
        match first.kind {
            Some(namenode_message::Kind::Registered(registered)) => assert_eq!(registered.node, number),
            Some(namenode_message::Kind::Refused(error)) => return Err(error.into()),
            other => panic!("{other:?}"),
        }
        let (failing, hung) = (Arc::new(Mutex::new(0)), Arc::new(Mutex::new(false)));
        let space = Arc::new(Mutex::new(space()));
        let classes = Arc::new(Mutex::new(FakeClasses::default()));
        let node = Node {
            disk: cluster.disk(number),
            disks: cluster.disks.clone(),
            failing: failing.clone(),
            hung: hung.clone(),
            space: space.clone(),
            listed: listed.clone(),
            classes: classes.clone(),
        };
        let task = tokio::spawn(node.live(up_sender.clone(), down));
        Ok(FakeDatanode { up: up_sender, task, failing, hung, space, listed, classes })
    }
}

struct Node {
    disk: Disk,
    disks: Arc<Mutex<BTreeMap<String, Disk>>>,
    failing: Arc<Mutex<u32>>,
    hung: Arc<Mutex<bool>>,
    space: Arc<Mutex<DiskSpace>>,
    listed: Arc<Mutex<usize>>,
    classes: Arc<Mutex<FakeClasses>>,
}

impl Node {
    async fn live(
        self,
        up_sender: mpsc::Sender<Result<DatanodeMessage, Status>>,
        mut down: mpsc::Receiver<Result<NamenodeMessage, Status>>,
    ) -> Option<Error> {
        let mut heartbeats = tokio::time::interval(Duration::from_millis(50));
        let mut was_hung = false;
        loop {
            let answer = tokio::select! {
                _ = heartbeats.tick() => Some(self.report(&mut was_hung)),
                message = down.recv() => match message?.ok()?.kind? {
                    namenode_message::Kind::Order(order) => Some(self.execute(order)),
                    namenode_message::Kind::Refused(error) => return Some(error.into()),
                    _ => None,
                }
            };
            if let Some(kind) = answer {
                up_sender.send(up(kind)).await.ok()?;
            }
        }
    }

    /// Returns a heartbeat, or outdates the inventory if the disk has just stopped or resumed responding.
    fn report(&self, was_hung: &mut bool) -> datanode_message::Kind {
        let is_hung = *self.hung.lock();
        if std::mem::replace(was_hung, is_hung) != is_hung {
            return datanode_message::Kind::InventoryOutdated(control::InventoryOutdated {});
        }
        let space = *self.space.lock();
        let disks = self.classes.lock().disks.clone();
        let available = self.classes.lock().available.clone();
        let file_system = |class: &StorageClass| control::FileSystem {
            id: rand::random(),
            capacity: space.capacity,
            available: available.get(class).copied().unwrap_or(space.available),
            storage_class: class.number(),
        };
        datanode_message::Kind::Heartbeat(Heartbeat {
            space: Some(space),
            file_systems: disks.iter().map(file_system).collect(),
            class_digest: disks.iter().fold(0, |digest, class| digest * 31 + class.number()),
            ..Heartbeat::default()
        })
    }

    fn replicas(&self) -> Vec<ReplicaReport> {
        let report = |(chunk, replica): (&u64, &Replica)| ReplicaReport {
            chunk: *chunk,
            length: replica.length,
            sealed: replica.sealed,
            storage_class: self.classes.lock().of(*chunk).number(),
            blake3: if replica.sealed { digest(*chunk, replica.length) } else { Bytes::new() },
            ..ReplicaReport::default()
        };
        let is_hung = *self.hung.lock();
        self.disk.lock().iter().filter(|_| !is_hung).map(report).collect()
    }

    /// Returns a page of all digests, or of four replicas.
    fn page(&self, control::InventoryPage { first, next, digests }: control::InventoryPage) -> Inventory {
        let mut replicas = self.replicas();
        replicas.retain(|report| report.chunk >= first && (next == 0 || report.chunk < next));
        if digests {
            let digest = |report: &ReplicaReport| control::RangeDigest {
                range: range_of(report.chunk),
                digest: reported(report),
            };
            return Inventory {
                first,
                next,
                replicas: Vec::new(),
                digests: replicas.iter().map(digest).collect(),
            };
        }
        let next = replicas.get(4).map_or(next, |report| report.chunk);
        replicas.truncate(4);
        *self.listed.lock() += replicas.len();
        Inventory { first, next, replicas, digests: Vec::new() }
    }

    fn execute(&self, order: control::Order) -> datanode_message::Kind {
        let id = order.id;
        let storage_class = self.classes.lock().execute(&order);
        let is_hung = *self.hung.lock();
        let result: Result<(u64, Bytes), Error> = match order.kind {
            Some(order::Kind::Inventory(control::SendInventory { page: Some(page) })) => {
                let done = OrderResult { order: id, page: Some(self.page(page)), ..OrderResult::default() };
                return datanode_message::Kind::OrderResult(done);
            }
            Some(_) if is_hung => Err(ErrorCode::DiskFailed.into()),
            Some(order::Kind::Seal(seal)) => self.seal(seal.chunk, seal.length),
            Some(order::Kind::Delete(delete)) => {
                self.disk.lock().remove(&delete.chunk);
                Ok((0, Bytes::new()))
            }
            Some(order::Kind::Copy(copy)) => self.copy(&copy),
            Some(order::Kind::Gather(gather)) => self.gather(&gather),
            Some(order::Kind::ReadCommits(read)) => {
                let length = self.disk.lock().get(&read.chunk).map(|replica| replica.length);
                length.map(|length| (length, Bytes::new())).ok_or(ErrorCode::ChunkNotFound.into())
            }
            Some(order::Kind::Scrub(_) | order::Kind::Probe(_)) => Ok((0, Bytes::new())),
            Some(order::Kind::Compute(compute)) => self.compute(&compute),
            Some(order::Kind::Relocate(_)) => Ok((0, Bytes::new())),
            Some(order::Kind::Inventory(_)) | None => Err(ErrorCode::Malformed.into()),
        };
        let done = match result {
            Ok((length, blake3)) => {
                OrderResult { order: id, length, blake3, storage_class, ..OrderResult::default() }
            }
            Err(error) => OrderResult { order: id, error: Some(error.into()), ..OrderResult::default() },
        };
        datanode_message::Kind::OrderResult(done)
    }

    fn seal(&self, chunk: u64, length: u64) -> Result<(u64, Bytes), Error> {
        let mut disk = self.disk.lock();
        let replica = disk.get_mut(&chunk).ok_or(ErrorCode::ChunkNotFound)?;
        if replica.length < length {
            return Err(ErrorCode::OutOfRange.into());
        }
        if replica.sealed && replica.length != length {
            return Err(ErrorCode::ChunkSealed.into());
        }
        replica.length = length;
        replica.sealed = true;
        Ok((length, digest(chunk, length)))
    }

    fn copy(&self, copy: &control::CopyReplica) -> Result<(u64, Bytes), Error> {
        let mut failing = self.failing.lock();
        if *failing > 0 {
            *failing -= 1;
            return Err(ErrorCode::Timeout.into());
        }
        let disks = self.disks.lock().clone();
        let good = |source: &String| {
            let replica = disks.get(source)?.lock().get(&copy.chunk).copied()?;
            (replica.good && replica.length >= copy.length).then_some(replica)
        };
        copy.sources.iter().find_map(good).ok_or(ErrorCode::ChunkNotFound)?;
        let replica = Replica { length: copy.length, sealed: true, good: true };
        self.disk.lock().insert(copy.chunk, replica);
        Ok((copy.length, digest(copy.chunk, copy.length)))
    }
}

impl Node {
    fn compute(&self, order: &control::ComputeReplica) -> Result<(u64, Bytes), Error> {
        let (stripe, disks) = (order.stripe.as_ref().unwrap(), self.disks.lock().clone());
        let is_readable = |part: &&fs::StripePart| {
            let replica = |address: &String| disks[address].lock().get(&part.chunk).copied();
            part.addresses.iter().filter_map(replica).any(|replica| replica.good)
        };
        if stripe.parts.iter().filter(is_readable).count() < (stripe.coding >> 8) as usize {
            return Err(ErrorCode::Unavailable.into());
        }
        let replica = Replica { length: order.length, sealed: true, good: true };
        self.disk.lock().insert(order.chunk, replica);
        Ok((order.length, digest(order.chunk, order.length)))
    }

    fn gather(&self, gather: &control::GatherReplica) -> Result<(u64, Bytes), Error> {
        let mut failing = self.failing.lock();
        if *failing > 0 {
            *failing -= 1;
            return Err(ErrorCode::Timeout.into());
        }
        let disks = self.disks.lock().clone();
        for piece in &gather.pieces {
            let source = &gather.sources[piece.source as usize];
            let has = |address: &String| {
                let disk = disks.get(address).map(|disk| disk.lock().get(&source.chunk).copied());
                disk.flatten().is_some_and(|held| held.good && held.length >= piece.offset + piece.length)
            };
            source.addresses.iter().any(has).then_some(()).ok_or(ErrorCode::ChunkNotFound)?;
        }
        let replica = Replica { length: gather.length, sealed: true, good: true };
        self.disk.lock().insert(gather.chunk, replica);
        Ok((gather.length, digest(gather.chunk, gather.length)))
    }
}

pub(super) fn digest(chunk: u64, length: u64) -> Bytes {
    let mut content = chunk.to_be_bytes().to_vec();
    content.extend(length.to_be_bytes());
    Bytes::copy_from_slice(blake3::hash(&content).as_bytes())
}
