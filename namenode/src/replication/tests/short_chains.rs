//! Open chunks that began while there were too few datanodes.

use super::*;

#[tokio::test]
async fn a_short_chain_counts_as_under_replicated_until_it_is_sealed_and_repaired() {
    let auditing = Settings { audit: true, ..settings() };
    let (mut cluster, mut fakes) = TestLeader::with_settings(1, auditing).await;
    let chunk = cluster.write_open();
    fakes.push(cluster.start(2).await.unwrap());
    fakes.push(cluster.start(3).await.unwrap());
    cluster.until("counted", |cluster| cluster.repair().under_replicated == 1).await;
    cluster.until("at risk", |cluster| cluster.repair().at_risk_chunks == 1).await;
    cluster.run(Op::Seal(SealChunk { chunk, length: LENGTH }));
    let is_repaired =
        |cluster: &TestLeader| cluster.is_tidy(chunk, &[1, 2, 3]) && cluster.repair().under_replicated == 0;
    cluster.until("repaired", is_repaired).await;
}
