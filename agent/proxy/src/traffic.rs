//! Counts the requests to a service.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use hoist_proto::spec::ServiceLoad;
use http::StatusCode;

use crate::{
    control::{LATENCY_BUCKETS, ServiceTraffic},
    lock::lock,
};

const ERROR_SHOWN_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct TrafficCounters {
    begun: AtomicU64,
    ended: AtomicU64,
    responses: [AtomicU64; 5],
    latencies: [AtomicU64; LATENCY_BUCKETS.len()],
    total_micros: AtomicU64,
    error: Mutex<Option<(Instant, String)>>,
}

impl TrafficCounters {
    /// Counts a request as open until the result is dropped.
    pub fn begin(self: &Arc<Self>) -> CountedRequest {
        self.begun.fetch_add(1, Relaxed);
        CountedRequest(self.clone())
    }

    pub fn record_response(&self, status: StatusCode, latency: Duration) {
        let class = self.responses.get(usize::from(status.as_u16() / 100) - 1).unwrap_or(&self.responses[4]);
        let bucket = LATENCY_BUCKETS.iter().position(|bound| latency.as_secs_f64() <= *bound);
        [Some(class), bucket.map(|at| &self.latencies[at])]
            .into_iter()
            .flatten()
            .for_each(|count| _ = count.fetch_add(1, Relaxed));
        self.total_micros.fetch_add(latency.as_micros() as u64, Relaxed);
    }

    pub fn record_error(&self, error: String) {
        *lock(&self.error) = Some((Instant::now(), error));
    }

    pub fn read(&self) -> ServiceTraffic {
        let (ended, total) = (self.ended.load(Relaxed), self.begun.load(Relaxed));
        let error = lock(&self.error).clone().filter(|(at, _)| at.elapsed() < ERROR_SHOWN_FOR).map(|(_, error)| error);
        ServiceTraffic {
            load: ServiceLoad { open: total.saturating_sub(ended), total, error },
            responses: self.responses.each_ref().map(|count| count.load(Relaxed)),
            latencies: self.latencies.each_ref().map(|count| count.load(Relaxed)),
            total_micros: self.total_micros.load(Relaxed),
        }
    }
}

#[derive(Debug)]
pub(crate) struct CountedRequest(Arc<TrafficCounters>);

impl Drop for CountedRequest {
    fn drop(&mut self) {
        self.0.ended.fetch_add(1, Relaxed);
    }
}
