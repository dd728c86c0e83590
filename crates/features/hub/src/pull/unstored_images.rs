//! Passes on the registry's images that cannot be stored, at a standby or in a full bucket. Behind
//! a balancer, one process builds an image and the others are asked for its digests.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_hub_format::Repository;

use super::{
    calls::OwnerCall,
    peers::parse_reply,
    state::{HubNode, OFF},
};
use crate::response::HubResult;

/// Nobody can call a gateway, so it leaves its image with a storage node.
pub(crate) async fn hand_over(hub: &Arc<HubNode>, repository: &Repository, json: String) {
    if hub.config.is_gateway
        && let Err(error) = hub.ask::<()>(OwnerCall::KeepImage(repository.clone(), json)).await
    {
        tracing::warn!(%repository, %error, "cannot pass on an image of the registry");
    }
}

/// The JSON of the images with this digest that the other storage nodes remember.
pub(crate) async fn collect(
    hub: &Arc<HubNode>,
    repository: &Repository,
    digest: &str,
) -> HubResult<Vec<String>> {
    let call = OwnerCall::Image(repository.clone(), digest.to_owned());
    let nodes = hub.config.peers.connected();
    let asking: Vec<_> = nodes.iter().map(|node| ask_node(hub, node, &call)).collect();
    let mut images = Vec::new();
    let mut failure = None;
    for reply in join_all(asking).await {
        match reply {
            Ok(image) => images.extend(image),
            Err(error) if error.code == OFF => {}
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| images.is_empty()).map_or(Ok(images), Err)
}

async fn ask_node(hub: &Arc<HubNode>, node: &str, call: &OwnerCall) -> HubResult<Option<String>> {
    parse_reply(hub.call_node(node, call, false).await?).await
}
