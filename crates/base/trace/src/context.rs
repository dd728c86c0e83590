//! Passes a trace from one process to the next, in the `traceparent` and `tracestate` headers of
//! W3C Trace Context.

use std::str::FromStr;

use http::{HeaderMap, HeaderName, HeaderValue};
use opentelemetry::trace::{SpanContext, SpanId, TraceContextExt, TraceFlags, TraceId, TraceState};
use tracing::Span;
use tracing_opentelemetry::OpenTelemetrySpanExt;

/// Identifies the caller's span, as `00-<trace>-<span>-<flags>`.
const PARENT: HeaderName = HeaderName::from_static("traceparent");

/// Carries vendor-specific data.
const STATE: HeaderName = HeaderName::from_static("tracestate");

/// A longer `tracestate` is dropped. W3C requires that at least 512 bytes are passed on.
const STATE_BYTES_MAX: usize = 512;

/// The context of a span, as the text of the two headers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Context {
    /// The value of `traceparent`.
    pub parent: String,
    /// The value of `tracestate`; empty if there is none.
    pub state: String,
}

/// The context to send with a call from the current span; `None` if the work is not traced.
#[must_use]
pub fn outgoing() -> Option<Context> {
    let span = Span::current();
    if span.is_none() {
        return None;
    }
    let context = span.context();
    let span = context.span().span_context().clone();
    let (trace, id, flags) = (span.trace_id(), span.span_id(), span.trace_flags().to_u8());
    span.is_valid().then(|| Context {
        parent: format!("00-{trace}-{id}-{flags:02x}"),
        state: span.trace_state().header(),
    })
}

/// Calls `span` to create the span for a peer's call, and makes it a child of the span in
/// `context`. Returns [`Span::none`] if the peer does not trace the call.
pub fn incoming(context: &Context, span: impl FnOnce() -> Span) -> Span {
    match context.remote() {
        Some(remote) if remote.is_sampled() => {
            let span = span();
            adopt(&span, remote);
            span
        }
        _ => Span::none(),
    }
}

/// Makes `span` a child of a span in another process.
pub(crate) fn adopt(span: &Span, remote: SpanContext) {
    let parent = opentelemetry::Context::new().with_remote_span_context(remote);
    // This fails only if no layer exports the span.
    let _ = span.set_parent(parent);
}

impl Context {
    /// Reads the context from a request's headers. A missing header gives an empty field.
    #[must_use]
    pub fn of(headers: &HeaderMap) -> Self {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let state = text(STATE).filter(|state| state.len() <= STATE_BYTES_MAX);
        Self {
            parent: text(PARENT).unwrap_or_default().to_owned(),
            state: state.unwrap_or_default().to_owned(),
        }
    }

    /// Adds the context to a request's headers.
    pub fn write(&self, headers: &mut HeaderMap) {
        for (name, text) in [(PARENT, &self.parent), (STATE, &self.state)] {
            if let (false, Ok(value)) = (text.is_empty(), HeaderValue::from_str(text)) {
                headers.insert(name, value);
            }
        }
    }

    /// The caller's span; `None` if `traceparent` is missing or malformed, which W3C treats alike.
    pub(crate) fn remote(&self) -> Option<SpanContext> {
        let mut fields = self.parent.split('-');
        let [version, trace, span, flags] = [(); 4].map(|()| fields.next().unwrap_or_default());
        let hex = |text: &str, length: usize| {
            text.len() == length
                && text.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
        };
        // Later versions may have more fields after these four.
        let more = fields.next().is_some();
        if !hex(version, 2) || version == "ff" || (version == "00" && more) || !hex(flags, 2) {
            return None;
        }
        if !hex(trace, 32) || !hex(span, 16) {
            return None;
        }
        let flags = u8::from_str_radix(flags, 16).ok()?;
        let context = SpanContext::new(
            TraceId::from_hex(trace).ok()?,
            SpanId::from_hex(span).ok()?,
            TraceFlags::new(flags & 1),
            true,
            TraceState::from_str(&self.state).unwrap_or_default(),
        );
        context.is_valid().then_some(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARENT_TEXT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    /// A `traceparent` is accepted only if it follows the W3C Trace Context standard.
    #[test]
    fn parents_are_read_by_the_standard() {
        let read = |parent: &str| {
            let context = Context { parent: parent.to_owned(), state: "vendor=1".to_owned() };
            context.remote().map(|span| (span.span_id().to_string(), span.is_sampled()))
        };
        assert_eq!(read(PARENT_TEXT), Some(("b7ad6b7169203331".to_owned(), true)));
        assert_eq!(read(&PARENT_TEXT.replace("-01", "-00")).map(|it| it.1), Some(false));
        assert_eq!(read(&format!("01{}-more", &PARENT_TEXT[2..])).map(|it| it.1), Some(true));
        for bad in [
            "",
            "00",
            "rubbish",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
        ] {
            assert_eq!(read(bad), None, "{bad}");
        }
    }

    #[test]
    fn headers_carry_both_fields() {
        let context = Context { parent: PARENT_TEXT.to_owned(), state: "vendor=1".to_owned() };
        let mut headers = HeaderMap::new();
        context.write(&mut headers);
        assert_eq!(Context::of(&headers), context);
        headers.insert(STATE, HeaderValue::from_str(&"x".repeat(600)).expect("text"));
        assert_eq!(Context::of(&headers).state, "", "a state beyond the bound is dropped whole");
        assert_eq!(Context::of(&HeaderMap::new()), Context::default());
        assert!(outgoing().is_none());
    }
}
