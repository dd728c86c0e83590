//! Avoids creating spans for requests that are not traced.

use std::any::TypeId;

use tracing::{
    Dispatch, Event, Metadata, Subscriber,
    level_filters::LevelFilter,
    span::{Attributes, Id, Record},
    subscriber::Interest,
};
use tracing_core::span::Current;

/// A subscriber that creates this program's spans only within a traced request.
///
/// Per-layer filters are not enough: they hide a span from their layer, but the registry still
/// creates it. Without this filter, a GET spends 7 % of its instructions on 4 such spans.
pub(crate) struct SpanFilter<S>(pub S);

/// Whether a span belongs to a trace of this program.
pub fn is_ours(metadata: &Metadata<'_>) -> bool {
    metadata.is_span() && metadata.target() == holdfast_trace::TARGET
}

impl<S: Subscriber> Subscriber for SpanFilter<S> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let is_within = || self.0.current_span().id().is_some();
        let is_wanted = !is_ours(metadata) || holdfast_trace::is_wanted(metadata, is_within());
        is_wanted && self.0.enabled(metadata)
    }

    fn on_register_dispatch(&self, subscriber: &Dispatch) {
        self.0.on_register_dispatch(subscriber);
    }

    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let interest = self.0.register_callsite(metadata);
        // Whether one of our spans is wanted depends on its parent, so `enabled` must run each
        // time.
        if is_ours(metadata) { Interest::sometimes() } else { interest }
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0.max_level_hint()
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        self.0.new_span(span)
    }

    fn record(&self, span: &Id, values: &Record<'_>) {
        self.0.record(span, values);
    }

    fn record_follows_from(&self, span: &Id, follows: &Id) {
        self.0.record_follows_from(span, follows);
    }

    fn event_enabled(&self, event: &Event<'_>) -> bool {
        self.0.event_enabled(event)
    }

    fn event(&self, event: &Event<'_>) {
        self.0.event(event);
    }

    fn enter(&self, span: &Id) {
        self.0.enter(span);
    }

    fn exit(&self, span: &Id) {
        self.0.exit(span);
    }

    fn clone_span(&self, id: &Id) -> Id {
        self.0.clone_span(id)
    }

    fn try_close(&self, id: Id) -> bool {
        self.0.try_close(id)
    }

    fn current_span(&self) -> Current {
        self.0.current_span()
    }

    #[expect(unsafe_code, reason = "the trait's method is; it only asks the subscriber within")]
    unsafe fn downcast_raw(&self, id: TypeId) -> Option<*const ()> {
        // SAFETY: this only forwards the call to the inner subscriber, which has the same contract.
        unsafe { self.0.downcast_raw(id) }
    }
}
