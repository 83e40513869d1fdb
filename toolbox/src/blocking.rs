/// Runs blocking work, such as file operations, on the blocking thread pool. A panic is propagated to the caller.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await {
        Ok(value) => value,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // The runtime is shutting down and drops this future too.
            Err(_) => std::future::pending().await,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn results_and_panics_reach_the_caller() {
        assert_eq!(blocking(|| 2 + 2).await, 4);
        let failed = tokio::spawn(blocking(|| -> u8 { panic!("a fault") })).await.unwrap_err();
        assert_eq!(failed.into_panic().downcast_ref::<&str>(), Some(&"a fault"));
    }
}
