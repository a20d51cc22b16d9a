//! Repetition of a question until its answer is the wanted one, inside one step or one check.
#![expect(clippy::disallowed_methods, reason = "waits for a limited time")]

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Repeats `ask` until its answer is good or `limit` has passed, and returns the last answer. A question that has begun is not cancelled:
/// for that, pass [`Duration::MAX`] and use a timeout around the call.
pub async fn poll<T, A: Future<Output = T>>(
    limit: Duration,
    pause: Duration,
    ask: impl Fn() -> A,
    is_good: impl Fn(&T) -> bool,
) -> T {
    let began = Instant::now();
    loop {
        let answer = ask().await;
        if is_good(&answer) || limit <= began.elapsed() {
            return answer;
        }
        drop(answer);
        sleep(pause).await;
    }
}

/// Repeats `ask` until it returns true.
pub async fn poll_until<A: Future<Output = bool>>(pause: Duration, ask: impl Fn() -> A) {
    poll(Duration::MAX, pause, ask, |it| *it).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn returns_good_or_last_answer() {
        for (wanted, expected) in [(0, 0), (2, 2), (9, 5)] {
            let began = Instant::now();
            let ask = async || began.elapsed().as_secs();
            assert_eq!(
                poll(Duration::from_secs(5), Duration::from_secs(1), ask, |it| *it == wanted).await,
                expected
            );
        }
    }
}
