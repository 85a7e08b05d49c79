//! Keeps the code that starts a replica in this crate.
//!
//! An `async fn` is compiled in each crate that awaits it, together with the generic code that it
//! calls. For a start, that includes the Raft loop and the replica's tasks. They would then be
//! compiled twice, and at the callers' lower level of optimisation.

use std::pin::Pin;

/// A future that is compiled where it is boxed, if a plain, non-generic function boxes it.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;
