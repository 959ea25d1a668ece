//! openraft's runtime for simulations: tokio, with repeatable random choices.
//!
//! tokio wakes the tasks that watch a value in random order. On a simulated machine, they wake in the order in
//! which they began to wait.

mod in_order;

use std::convert::Infallible;
use std::ops::Deref;
use std::time::Duration;

use holdfast_system::simulated;
use openraft::AsyncRuntime;
use openraft::async_runtime::watch::{RecvError, SendError};
use openraft::async_runtime::{Watch, WatchReceiver, WatchSender};
use openraft::impls::TokioRuntime;

use in_order::InOrder;

#[derive(Debug)]
pub(crate) struct Runtime(TokioRuntime);

impl AsyncRuntime for Runtime {
    type JoinError = <TokioRuntime as AsyncRuntime>::JoinError;
    type JoinHandle<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::JoinHandle<T>;
    type Sleep = <TokioRuntime as AsyncRuntime>::Sleep;
    type Instant = <TokioRuntime as AsyncRuntime>::Instant;
    type TimeoutError = <TokioRuntime as AsyncRuntime>::TimeoutError;
    type Timeout<R, T: Future<Output = R> + Send> = <TokioRuntime as AsyncRuntime>::Timeout<R, T>;
    type ThreadLocalRng = MachineRng;

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        TokioRuntime::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        TokioRuntime::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        TokioRuntime::sleep_until(deadline)
    }

    fn timeout<R, F: Future<Output = R> + Send>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout(duration, future)
    }

    fn timeout_at<R, F: Future<Output = R> + Send>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        TokioRuntime::timeout_at(deadline, future)
    }

    fn is_panic(join_error: &Self::JoinError) -> bool {
        join_error.is_panic()
    }

    fn thread_rng() -> MachineRng {
        MachineRng
    }

    type Mpsc = <TokioRuntime as AsyncRuntime>::Mpsc;
    type Watch = ByMachine;
    type Oneshot = <TokioRuntime as AsyncRuntime>::Oneshot;
    type Mutex<T: Send + 'static> = <TokioRuntime as AsyncRuntime>::Mutex<T>;

    fn new(threads: usize) -> Self {
        Self(TokioRuntime::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}

/// The random numbers of the simulated machine.
pub(crate) struct MachineRng;

impl rand::TryRng for MachineRng {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_be_bytes(holdfast_system::random()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_be_bytes(holdfast_system::random()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        for byte in bytes {
            [*byte] = holdfast_system::random();
        }
        Ok(())
    }
}

type Real = <TokioRuntime as AsyncRuntime>::Watch;

/// A watch channel: tokio's, or on a simulated machine one that wakes in order.
pub(crate) struct ByMachine;

#[derive(Clone)]
pub(crate) enum Either<R, S> {
    Real(R),
    Simulated(S),
}

impl<T, R: Deref<Target = T>, S: Deref<Target = T>> Deref for Either<R, S> {
    type Target = T;

    fn deref(&self) -> &T {
        match self {
            Self::Real(value) => value,
            Self::Simulated(value) => value,
        }
    }
}

type Sender<T> = Either<<Real as Watch>::Sender<T>, <InOrder as Watch>::Sender<T>>;
type Receiver<T> = Either<<Real as Watch>::Receiver<T>, <InOrder as Watch>::Receiver<T>>;
type Ref<'a, T> = Either<<Real as Watch>::Ref<'a, T>, <InOrder as Watch>::Ref<'a, T>>;

impl Watch for ByMachine {
    type Sender<T: Send + Sync> = Sender<T>;
    type Receiver<T: Send + Sync> = Receiver<T>;
    type Ref<'a, T: Send + 'a> = Ref<'a, T>;

    fn channel<T: Send + Sync>(init: T) -> (Sender<T>, Receiver<T>) {
        if simulated::is_here() {
            let (sender, receiver) = InOrder::channel(init);
            (Either::Simulated(sender), Either::Simulated(receiver))
        } else {
            let (sender, receiver) = Real::channel(init);
            (Either::Real(sender), Either::Real(receiver))
        }
    }
}

impl<T: Send + Sync> WatchSender<ByMachine, T> for Sender<T> {
    fn send(&self, value: T) -> Result<(), SendError<T>> {
        match self {
            Self::Real(sender) => sender.send(value),
            Self::Simulated(sender) => sender.send(value),
        }
    }

    fn send_if_modified<F: FnOnce(&mut T) -> bool>(&self, modify: F) -> bool {
        match self {
            Self::Real(sender) => sender.send_if_modified(modify),
            Self::Simulated(sender) => sender.send_if_modified(modify),
        }
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        match self {
            Self::Real(sender) => Either::Real(sender.borrow_watched()),
            Self::Simulated(sender) => Either::Simulated(sender.borrow_watched()),
        }
    }

    fn subscribe(&self) -> Receiver<T> {
        match self {
            Self::Real(sender) => Either::Real(sender.subscribe()),
            Self::Simulated(sender) => Either::Simulated(sender.subscribe()),
        }
    }
}

impl<T: Send + Sync> WatchReceiver<ByMachine, T> for Receiver<T> {
    async fn changed(&mut self) -> Result<(), RecvError> {
        match self {
            Self::Real(receiver) => receiver.changed().await,
            Self::Simulated(receiver) => receiver.changed().await,
        }
    }

    fn borrow_watched(&self) -> Ref<'_, T> {
        match self {
            Self::Real(receiver) => Either::Real(receiver.borrow_watched()),
            Self::Simulated(receiver) => Either::Simulated(receiver.borrow_watched()),
        }
    }

    fn borrow_and_update(&mut self) -> Ref<'_, T> {
        match self {
            Self::Real(receiver) => Either::Real(receiver.borrow_and_update()),
            Self::Simulated(receiver) => Either::Simulated(receiver.borrow_and_update()),
        }
    }
}
