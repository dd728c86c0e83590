//! Records the authorization decisions (*judgements*) of a request for listeners, such as traces
//! and the audit log.

use std::{collections::BTreeMap, fmt, sync::Arc};

use holdfast_types::view::DecidedPart;
use parking_lot::Mutex;

use super::{RequestActivity, beginning, shown};

/// One decision, formatted for listeners.
#[derive(Debug, Clone, Default)]
pub(crate) struct DecisionRecord {
    /// The policy action; empty if the request was refused before that was known.
    pub(crate) action: String,
    /// The resource of the action.
    pub(crate) resource: String,
    /// The version that was named; empty if none was.
    pub(crate) version_id: String,
    /// The reason for the decision.
    pub(crate) why: String,
}

/// The significance of a decision, in ascending order. A request is reported with its most
/// significant decision.
#[derive(Debug, Clone, Copy)]
pub(crate) enum DecisionSignificance {
    /// A secondary action was allowed, such as reading the source of a copy.
    Part,
    /// The request's main action was allowed.
    Whole,
    /// Any of the request's actions was refused.
    Refusal,
}

/// The decisions that were recorded for one request.
#[derive(Default)]
pub(super) struct Judgements(Mutex<JudgementLog>);

#[derive(Default)]
struct JudgementLog {
    /// The first decision of each [`DecisionSignificance`].
    first: [Option<Box<DecisionRecord>>; 3],
    /// For each action, resource and version, whether its latest decision was a refusal. A bulk
    /// delete has up to a thousand entries.
    parts: BTreeMap<(String, String, String), bool>,
}

impl Judgements {
    /// The most significant decision, and whether it is a refusal.
    pub(super) fn most_significant_decision(&self) -> Option<(bool, DecisionRecord)> {
        let heard = self.0.lock();
        let weight = heard.first.iter().rposition(Option::is_some)?;
        let judgement = heard.first[weight].as_deref().cloned().unwrap_or_default();
        Some((weight == DecisionSignificance::Refusal as usize, judgement))
    }

    /// The outcome for each combination of action, resource and version. The list is empty if the
    /// request has only one such combination.
    pub(super) fn parts(&self) -> Vec<DecidedPart> {
        let heard = self.0.lock();
        let several = heard.parts.iter().filter(|_| heard.parts.len() > 1);
        let reported = several.map(|((action, resource, version_id), is_refused)| DecidedPart {
            decision: if *is_refused { "refused" } else { "allowed" }.to_owned(),
            action: action.clone(),
            resource: resource.clone(),
            version_id: version_id.clone(),
        });
        reported.collect()
    }
}

/// Records the decisions of a request if it has a listener. The default value records nothing.
#[derive(Clone, Default)]
pub(crate) struct DecisionRecorder {
    /// `None` if there is no listener. Decisions are then not even formatted.
    activity: Option<Arc<RequestActivity>>,
    /// If set, this text is recorded as the resource of each decision, in place of the real one.
    about: Option<Arc<str>>,
}

impl DecisionRecorder {
    pub(super) const fn new(activity: Option<Arc<RequestActivity>>) -> Self {
        Self { activity, about: None }
    }

    /// Returns a recorder that records `what` as the resource, for a request about something that
    /// has no resource name in policies.
    pub(crate) fn about(self, what: &dyn fmt::Display) -> Self {
        let about = self.listens().then(|| what.to_string().into());
        Self { about, ..self }
    }

    /// Whether decisions are recorded at all.
    pub(crate) const fn listens(&self) -> bool {
        self.activity.is_some()
    }

    /// Records a decision.
    pub(crate) fn record_decision(
        &self,
        weight: DecisionSignificance,
        judgement: impl FnOnce() -> DecisionRecord,
    ) {
        if let Some(activity) = &self.activity {
            let DecisionRecord { action, resource, version_id, why } = judgement();
            let resource = self.about.as_deref().map_or(resource, str::to_owned);
            let mut heard = activity.judgements.0.lock();
            let part = (action.clone(), beginning(&shown::path(&resource)), beginning(&version_id));
            heard.parts.insert(part, matches!(weight, DecisionSignificance::Refusal));
            let named = || Box::new(DecisionRecord { action, resource, version_id, why });
            heard.first[weight as usize].get_or_insert_with(named);
        }
    }

    /// Discards the recorded decisions, for example because the request is authorized again under
    /// newer settings.
    pub(crate) fn forget(&self) {
        if let Some(activity) = &self.activity {
            *activity.judgements.0.lock() = Default::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_types::seam::ManualClock;

    use super::*;
    use crate::activity::Activity;

    /// If a request is refused under outdated settings and then allowed under newer ones, it is
    /// reported as allowed. Without a listener, nothing is recorded.
    #[test]
    fn what_is_judged_anew_counts_anew() {
        let activity = Activity::new(Arc::new(ManualClock::at(1)), String::new());
        let (parts, ()) = http::Request::new(()).into_parts();
        let judge = |weight: DecisionSignificance, why: &str, witness: &DecisionRecorder| {
            witness.record_decision(weight, || DecisionRecord {
                why: why.to_owned(),
                ..DecisionRecord::default()
            });
        };
        let reported = |witness: &DecisionRecorder, request: &RequestActivity| {
            judge(DecisionSignificance::Part, "part", witness);
            judge(DecisionSignificance::Refusal, "old", witness);
            judge(DecisionSignificance::Whole, "whole", witness);
            let refused = request.judgements.most_significant_decision();
            witness.forget();
            judge(DecisionSignificance::Whole, "new", witness);
            judge(DecisionSignificance::Part, "part", witness);
            [refused, request.judgements.most_significant_decision()]
                .map(|word| word.map(|(is_refused, judgement)| (is_refused, judgement.why)))
        };
        let unheard = activity.begin(&parts, "1");
        assert_eq!(reported(&unheard.witness(), &unheard), [None, None]);
        let _listener = activity.listen();
        let heard = activity.begin(&parts, "2");
        let expected = [(true, "old".to_owned()), (false, "new".to_owned())].map(Some);
        assert_eq!(reported(&heard.witness(), &heard), expected);
    }
}
