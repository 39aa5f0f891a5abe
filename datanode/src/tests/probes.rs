//! Probes of other datanodes.

use cairn_proto::control::ProbeDatanode;

use super::*;
use crate::probe::probe;

#[tokio::test]
async fn only_the_datanode_that_is_meant_passes_a_probe() {
    let (target, settings) = (Node::start(4), Arc::new(settings()));
    for (node, cluster, is_reached) in [(4, CLUSTER, true), (5, CLUSTER, false), (4, "another", false)] {
        let result =
            probe(ProbeDatanode { node, address: target.address() }, cluster.into(), &settings).await;
        assert_eq!(result.is_ok(), is_reached, "{result:?}");
    }
}
