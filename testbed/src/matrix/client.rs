//! `testbed client`: a load machine that waits for a coordinator and does what it is told.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use rustix::net::sockopt;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Mutex, Semaphore},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

use super::{
    identity::{Identity, read_secret},
    job::Job,
    wire::{self, Order, Receiver, Reply, Sender, Stream},
};

/// Connections at a time: one coordinator, and whoever tries in vain.
const CONNECTIONS_MAX: usize = 64;

/// A peer that has not proved who it is by then is none of ours.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);

/// A coordinator that comes back finds its old connection ending: it waits so long for that.
const FREE_WITHIN: Duration = Duration::from_secs(5);

/// Other machines may still connect to the servers when this one is ready.
const BEGIN_WITHIN: Duration = Duration::from_secs(120);

/// How often progress is told.
const TELL_EVERY: Duration = Duration::from_millis(500);

/// Wait for a coordinator (`testbed matrix`) and put load on S3 servers for it.
#[derive(clap::Args)]
pub struct Args {
    /// Address to listen on, such as 0.0.0.0:7761.
    #[arg(long)]
    listen: String,
    /// File with the secret shared with the coordinator. Defaults to the variable `TESTBED_SECRET`.
    #[arg(long)]
    secret_file: Option<PathBuf>,
}

/// The variable that holds the secret.
const SECRET_VARIABLE: &str = "TESTBED_SECRET";

/// Serves coordinators until it is stopped.
pub fn run(args: &Args) -> Result<()> {
    let source = match &args.secret_file {
        Some(file) => format!("file:{}", file.display()),
        None => format!("env:{SECRET_VARIABLE}"),
    };
    let secret = read_secret("secret", &source, Path::new("")).with_context(|| {
        format!("strangers could use this machine: share a secret with the coordinator, by {SECRET_VARIABLE} or --secret-file")
    })?;
    let identity = Identity::new(&secret)?;
    let runtime = crate::bench::load::runtime()?;
    runtime.block_on(async {
        let listener = TcpListener::bind(&args.listen).await;
        let listener = listener.with_context(|| format!("listen at {}", args.listen))?;
        say!("listening at {}", listener.local_addr()?);
        listen(listener, &identity).await
    })
}

/// Serves coordinators, one at a time.
pub async fn listen(listener: TcpListener, identity: &Identity) -> Result<()> {
    let acceptor = identity.acceptor()?;
    let (free, slots) = (Arc::new(Mutex::new(())), Arc::new(Semaphore::new(CONNECTIONS_MAX)));
    loop {
        let (stream, address) = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, say: it passes.
                eprintln!("testbed: accept: {error}");
                tokio::time::sleep(TELL_EVERY).await;
                continue;
            }
        };
        let Ok(slot) = Arc::clone(&slots).try_acquire_owned() else { continue };
        let (acceptor, free) = (acceptor.clone(), Arc::clone(&free));
        tokio::spawn(async move {
            let _slot = slot;
            match coordinated(stream, address, acceptor, &free).await {
                Ok(()) => say!("{address}: gone"),
                Err(error) => eprintln!("testbed: {address}: {error:#}"),
            }
        });
    }
}

/// One connection, from the handshake to its end.
async fn coordinated(
    stream: TcpStream,
    address: SocketAddr,
    acceptor: TlsAcceptor,
    free: &Mutex<()>,
) -> Result<()> {
    stream.set_nodelay(true)?;
    keep_alive(&stream)?;
    let shaken = timeout(HANDSHAKE_WITHIN, acceptor.accept(stream)).await;
    let stream: Box<dyn Stream> =
        Box::new(shaken.context("silent")?.context("does not know the secret")?);
    let Ok(_mine) = timeout(FREE_WITHIN, free.lock()).await else {
        wire::halves(stream).0.send(&Reply::Busy).await?;
        bail!("refused: another coordinator has this machine");
    };
    say!("{address}: coordinates this machine");
    serve(stream).await
}

/// A coordinator whose machine lost its power says nothing: after a minute it is gone.
fn keep_alive(stream: &TcpStream) -> Result<()> {
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(30))?;
    sockopt::set_tcp_keepintvl(stream, Duration::from_secs(10))?;
    Ok(sockopt::set_tcp_keepcnt(stream, 3)?)
}

/// Does what a coordinator says until it closes the connection.
pub async fn serve(stream: Box<dyn Stream>) -> Result<()> {
    let (mut sender, mut receiver) = wire::halves(stream);
    let clock = Instant::now();
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    sender.send(&Reply::Hello { version: wire::VERSION, host: host_name(), cores }).await?;
    while let Some(order) = receiver.receive().await? {
        match order {
            Order::Clock => sender.send(&Reply::Clock(micros_since(clock))).await?,
            Order::Prepare(job) => work(*job, clock, &mut sender, &mut receiver).await?,
            Order::Begin { .. } => bail!("told to begin without work"),
        }
    }
    Ok(())
}

fn host_name() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    name.trim().to_owned()
}

fn micros_since(clock: Instant) -> u64 {
    clock.elapsed().as_micros().try_into().unwrap_or(u64::MAX)
}

/// One job, from its preparation to its outcome. Whoever hangs up meanwhile ends it.
async fn work(
    job: Job,
    clock: Instant,
    sender: &mut Sender,
    receiver: &mut Receiver,
) -> Result<()> {
    let (title, place) = (job.title(), job.place);
    let prepared = match job.prepare().await {
        Ok(prepared) => prepared,
        Err(error) => return sender.send(&Reply::Failed(format!("{error:#}"))).await,
    };
    sender.send(&Reply::Ready).await?;
    let order =
        timeout(BEGIN_WITHIN, receiver.receive()).await.context("never told to begin")??;
    let Some(Order::Begin { at_micros }) = order else { return Ok(()) };
    let begin = clock + Duration::from_micros(at_micros);
    tokio::time::sleep_until(begin.into()).await;
    let (late, progress) = (begin.elapsed(), prepared.progress(place));
    let mut running = std::pin::pin!(prepared.run(&progress, late));
    let mut hung_up = std::pin::pin!(receiver.receive::<Order>());
    let mut ticks = tokio::time::interval(TELL_EVERY);
    let outcome = loop {
        tokio::select! {
            outcome = &mut running => break outcome,
            _ = &mut hung_up => bail!("hung up during {title}"),
            _ = ticks.tick() => {
                let objects = progress.done.load(Ordering::Relaxed);
                let errors = progress.errors.load(Ordering::Relaxed);
                sender.send(&Reply::Progress { objects, errors }).await?;
            }
        }
    };
    sender
        .send(&match outcome {
            Ok(outcome) => Reply::Done(Box::new(outcome)),
            Err(error) => Reply::Failed(format!("{error:#}")),
        })
        .await
}
