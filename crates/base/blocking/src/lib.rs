//! Starts work that blocks its thread. In a simulation the same work runs as tasks of the current
//! runtime, so that the operating system's scheduler has no influence on the order of events.

use std::{
    cell::Cell,
    io,
    pin::pin,
    task::{Context, Waker},
};

use tokio::{runtime::Handle, task::JoinHandle};

thread_local! {
    static IS_SIMULATED: Cell<bool> = const { Cell::new(false) };
}

/// Puts this thread in simulation mode, in which [`spawn`] and [`Thread::spawn`] start tasks
/// instead of using other threads. This thread's tokio runtimes must be single-threaded.
pub fn simulate() {
    IS_SIMULATED.set(true);
}

/// Whether this thread has called [`simulate`]. If so, nothing may block it.
#[must_use]
pub fn is_simulated() -> bool {
    IS_SIMULATED.get()
}

/// Runs `work` on the runtime's blocking pool, or as a task in a simulation.
pub fn spawn<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    if is_simulated() {
        tokio::spawn(async move { work() })
    } else {
        tokio::task::spawn_blocking(work)
    }
}

/// Lets other threads run, or other tasks in a simulation. Call it from the body of a [`Thread`].
pub async fn yield_now() {
    if is_simulated() {
        tokio::task::yield_now().await;
    } else {
        std::thread::yield_now();
    }
}

/// A dedicated thread, or a task in a simulation. Dropping the handle detaches it.
pub struct Thread(Runner);

enum Runner {
    Thread(std::thread::JoinHandle<()>),
    Task(JoinHandle<()>),
}

impl Thread {
    /// Starts `body`, which may suspend only in a simulation. Outside a simulation, `body` is
    /// polled only once, so it must wait by blocking its thread.
    ///
    /// # Errors
    /// If the system refuses a thread, or a simulation has no runtime.
    pub fn spawn(name: &str, body: impl Future<Output = ()> + Send + 'static) -> io::Result<Self> {
        if is_simulated() {
            let runtime = Handle::try_current().map_err(io::Error::other)?;
            return Ok(Self(Runner::Task(runtime.spawn(body))));
        }
        let run = move || {
            let polled = pin!(body).poll(&mut Context::from_waker(Waker::noop()));
            assert!(polled.is_ready(), "the body of a thread suspends only in a simulation");
        };
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run)?;
        Ok(Self(Runner::Thread(thread)))
    }

    /// Waits until the body has returned or panicked. Outside a simulation this blocks, so call it
    /// only from another [`Thread`].
    pub async fn join(self) {
        match self.0 {
            Runner::Thread(thread) => drop(thread.join()),
            Runner::Task(task) => drop(task.await),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::thread::current;

    use super::*;

    async fn runs_on_this_thread() -> [bool; 2] {
        let (sender, receiver) = std::sync::mpsc::channel();
        let body = async move { sender.send(current().id()).unwrap() };
        Thread::spawn("test", body).unwrap().join().await;
        let pooled = spawn(|| current().id()).await.unwrap();
        [receiver.try_recv().unwrap(), pooled].map(|id| id == current().id())
    }

    #[tokio::test]
    async fn work_stays_on_the_thread_only_in_a_simulation() {
        assert_eq!(runs_on_this_thread().await, [false; 2]);
        simulate();
        assert_eq!(runs_on_this_thread().await, [true; 2]);
    }
}
