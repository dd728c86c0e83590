//! [`Delay`]: the time that a simulated device takes.
//!
//! A real device blocks the thread that calls it. A simulation has only one thread, so calls to a
//! simulated device return at once. Instead, a drive's jobs wait on a [`Delay`] before and after
//! each call.

use std::sync::Arc;

use futures::future::BoxFuture;

/// A device whose time passes on the runtime's clock.
pub(super) trait TimedDevice: Send + Sync {
    fn wait(&self) -> BoxFuture<'_, ()>;
}

/// The latency of a device in a simulation. The default, for real devices, never waits.
#[derive(Clone, Default)]
pub struct Delay(pub(super) Option<Arc<dyn TimedDevice>>);

impl Delay {
    /// Runs `call` between two waits, so that other tasks run both before it takes effect and
    /// before its result is known.
    pub(crate) async fn around<T>(&self, call: impl FnOnce() -> T) -> T {
        self.wait().await;
        let result = call();
        self.wait().await;
        result
    }

    /// Waits for the simulated device's latency, and for as long as it hangs or has no power.
    pub(crate) async fn wait(&self) {
        if let Some(disk) = &self.0 {
            disk.wait().await;
        }
    }
}
