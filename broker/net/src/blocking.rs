//! Runs work that waits for a disk or the store, without holding up the runtime's other tasks.

/// Runs `work` on a thread that may block. A panic of `work` becomes a panic of the caller.
pub async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller's task too.
        Err(Err(_)) => std::future::pending().await,
    }
}
