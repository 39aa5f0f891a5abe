//! Open chunks that began while there were too few datanodes.

use super::*;

#[tokio::test]
async fn a_short_chain_counts_as_under_replicated_and_is_ended_if_its_writer_does_not() {
    let impatient = Settings { short_chain_timeout: Duration::from_millis(100), audit: true, ..settings() };
    let (mut cluster, mut fakes) = TestLeader::with_settings(1, impatient).await;
    let chunk = cluster.write_open();
    fakes.push(cluster.start(2).await.unwrap());
    fakes.push(cluster.start(3).await.unwrap());
    cluster.until("counted", |cluster| cluster.repair().under_replicated == 1).await;
    cluster.until("at risk", |cluster| cluster.repair().at_risk_chunks == 1).await;
    // The writer blames the datanode that has refused its bytes.
    let next = AllocateChunk { exclude: vec![1], ..AllocateChunk::default() };
    cluster.until("ended", |cluster| cluster.replication.choose_targets(&next, 3).unwrap().len() == 3).await;
    cluster.run(Op::Seal(SealChunk { chunk, length: LENGTH }));
    let is_repaired =
        |cluster: &TestLeader| cluster.is_tidy(chunk, &[1, 2, 3]) && cluster.repair().under_replicated == 0;
    cluster.until("repaired", is_repaired).await;
}
