//! A copy-on-write table, shared between versions of the state.

use std::{
    ops::{Deref, DerefMut},
    sync::Arc,
};

/// A table behind an `Arc`. The state is cloned on every commit, and this makes cloning a table a single reference count increment.
#[derive(Clone, Default, PartialEq, Debug)]
pub(crate) struct CopyOnWrite<T>(Arc<T>);

impl<T> Deref for CopyOnWrite<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: Clone> DerefMut for CopyOnWrite<T> {
    fn deref_mut(&mut self) -> &mut T {
        Arc::make_mut(&mut self.0)
    }
}
