//! Evaluates the actions that every user may perform unless a policy denies them: getting temporary
//! credentials, and seeing the buckets that they may list.

use std::{cell::Cell, sync::Arc};

use holdfast_engine_api::StoreError;
use holdfast_iam::{
    Effect, ExplainedPolicy, PermissionQuery, Policies, Reason, directory::Directory,
};

use crate::identity::{
    Caller, Users,
    facts::{DecisionFacts, RequestFacts, Sender},
};

/// The reason why a policy denies an action that concerns no bucket; `None` if none does.
pub(crate) async fn denial(
    users: &Users,
    caller: &Caller,
    action: &'static str,
    facts: &Arc<RequestFacts>,
) -> Result<Option<Reason>, StoreError> {
    let find = |directory: &Directory| find(directory, (caller, action), facts, users.root());
    match find(&*users.directory().await?) {
        // The cached user directory may still have a denial that was removed a moment ago.
        Some(_) => Ok(find(&*users.newest().await?)),
        None => Ok(None),
    }
}

fn find(
    directory: &Directory,
    (caller, action): (&Caller, &'static str),
    request: &Arc<RequestFacts>,
    owner: &str,
) -> Option<Reason> {
    let known = caller.look_up_in(directory, request.now_micros())?;
    std::iter::once(known).chain(known.by_own_token(caller.session())).find_map(|known| {
        let identity: Vec<ExplainedPolicy<'_>> = known.policies.iter().collect();
        let limit = known.named_limit();
        let policies = Policies { identity: &identity, limits: limit.as_slice(), bucket: None };
        let wants_tags = &Cell::new(false);
        let decide = |sender| {
            let object_tags = None;
            let facts =
                DecisionFacts { request, asked: None, owner, sender, object_tags, wants_tags };
            let ask = PermissionQuery {
                principal: known.principal(),
                action,
                resource: "arn:aws:s3:::*",
                facts: &facts,
            };
            let decision = holdfast_iam::decide_within(&ask, &policies, &request.budget);
            decision.by.filter(|_| decision.effect == Effect::Denied)
        };
        request.decide_for_each_origin(Sender::of(caller, &known, directory), decide, Option::or)
    })
}
