//! What was decided about the rights of a request, for whoever listens.

use std::{collections::BTreeMap, fmt, sync::Arc};

use holdfast_types::view::DecidedPart;
use parking_lot::Mutex;

use super::{RequestActivity, beginning, shown};

/// One decision, as texts.
#[derive(Debug, Clone, Default)]
pub(crate) struct JudgementTexts {
    /// What was asked for, as policies name it; empty when it was refused before that was known.
    pub(crate) action: String,
    /// To what.
    pub(crate) resource: String,
    /// The version that was named; empty if none was.
    pub(crate) version_id: String,
    /// What decided it.
    pub(crate) why: String,
}

/// How much a decision says about its request. The last of these says most.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Weight {
    /// A part of what it asked for is allowed, such as to read what it copies.
    Part,
    /// What it is for is allowed.
    Whole,
    /// It was refused, or a part of it.
    Refusal,
}

/// The decisions that a request is told with.
#[derive(Default)]
pub(super) struct Judgements(Mutex<JudgementLog>);

#[derive(Default)]
struct JudgementLog {
    /// The first of each weight.
    first: [Option<Box<JudgementTexts>>; 3],
    /// Whether each thing, by its action, resource and version, was refused by the last decision
    /// about it. A bulk delete has up to a thousand.
    parts: BTreeMap<(String, String, String), bool>,
}

impl Judgements {
    /// Whether the request was refused, and the decision that says most.
    pub(super) fn last_word(&self) -> Option<(bool, JudgementTexts)> {
        let heard = self.0.lock();
        let weight = heard.first.iter().rposition(Option::is_some)?;
        let judgement = heard.first[weight].as_deref().cloned().unwrap_or_default();
        Some((weight == Weight::Refusal as usize, judgement))
    }

    /// All that was decided about, unless it is one thing.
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

/// Hears what is decided about a request, while somebody listens. The default is for decisions that are nobody's.
#[derive(Clone, Default)]
pub(crate) struct Witness {
    /// `None` when nobody listens: then no decision is put into words.
    activity: Option<Arc<RequestActivity>>,
    /// What is told for the resource.
    about: Option<Arc<str>>,
}

impl Witness {
    pub(super) const fn new(activity: Option<Arc<RequestActivity>>) -> Self {
        Self { activity, about: None }
    }

    /// Hears decisions about something that policies have no name for.
    pub(crate) fn about(self, what: &dyn fmt::Display) -> Self {
        let about = self.listens().then(|| what.to_string().into());
        Self { about, ..self }
    }

    /// Whether it is worth while to tell anything.
    pub(crate) const fn listens(&self) -> bool {
        self.activity.is_some()
    }

    /// Hears a decision.
    pub(crate) fn hear(&self, weight: Weight, judgement: impl FnOnce() -> JudgementTexts) {
        if let Some(activity) = &self.activity {
            let JudgementTexts { action, resource, version_id, why } = judgement();
            let resource = self.about.as_deref().map_or(resource, str::to_owned);
            let mut heard = activity.judgements.0.lock();
            let part = (action.clone(), beginning(&shown::path(&resource)), beginning(&version_id));
            heard.parts.insert(part, matches!(weight, Weight::Refusal));
            let named = || Box::new(JudgementTexts { action, resource, version_id, why });
            heard.first[weight as usize].get_or_insert_with(named);
        }
    }

    /// The request is judged anew: what was decided before was by settings that hold no more.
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

    /// Goal: a request that is refused by settings which were just replaced, and then allowed by the new ones, was allowed. Method:
    /// both decisions, with and without a listener.
    #[test]
    fn what_is_judged_anew_counts_anew() {
        let activity = Activity::new(Arc::new(ManualClock::at(1)), String::new());
        let (parts, ()) = http::Request::new(()).into_parts();
        let judge = |weight: Weight, why: &str, witness: &Witness| {
            witness.hear(weight, || JudgementTexts {
                why: why.to_owned(),
                ..JudgementTexts::default()
            });
        };
        let reported = |witness: &Witness, request: &RequestActivity| {
            judge(Weight::Part, "part", witness);
            judge(Weight::Refusal, "old", witness);
            judge(Weight::Whole, "whole", witness);
            let refused = request.judgements.last_word();
            witness.forget();
            judge(Weight::Whole, "new", witness);
            judge(Weight::Part, "part", witness);
            [refused, request.judgements.last_word()]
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
