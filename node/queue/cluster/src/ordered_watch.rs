//! A value that tasks wait for. tokio's `watch` wakes its waiters in random order, so a simulation with several of them
//! cannot be repeated.

use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// Wakes its waiters in the order in which they began to wait. Clones share the value.
#[derive(Clone, Debug)]
pub struct OrderedWatch<T>(Arc<Shared<T>>);

#[derive(Debug)]
struct Shared<T> {
    value: RwLock<T>,
    changed: Notify,
}

impl<T> OrderedWatch<T> {
    pub fn new(value: T) -> Self {
        Self(Arc::new(Shared {
            value: RwLock::new(value),
            changed: Notify::new(),
        }))
    }

    pub fn borrow(&self) -> RwLockReadGuard<'_, T> {
        self.0.value.read()
    }

    pub fn set(&self, value: T) {
        self.change(|old| *old = value);
    }

    pub fn change(&self, change: impl FnOnce(&mut T)) {
        self.change_quietly(change);
        self.wake();
    }

    /// Wakes no waiter.
    pub(crate) fn change_quietly<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        change(&mut self.0.value.write())
    }

    pub(crate) fn wake(&self) {
        self.0.changed.notify_waiters();
    }

    pub async fn wait_for(&self, is_so: impl Fn(T) -> bool) -> T
    where
        T: Copy,
    {
        self.wait_until(move || {
            let value = *self.borrow();
            is_so(value).then_some(value)
        })
        .await
    }

    /// Calls `check` now and after each wake, until it has a result.
    pub(crate) async fn wait_until<R>(&self, check: impl Fn() -> Option<R>) -> R {
        loop {
            let changed = self.0.changed.notified();
            if let Some(result) = check() {
                return result;
            }
            changed.await;
        }
    }

    pub(crate) fn is_clone_of(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}
