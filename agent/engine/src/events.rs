//! Docker's events: published to all subscribers, with a short history.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use hoist_proto::clock::{SharedClock, Timestamp};
use hoist_toolbox::json;
use tokio::sync::broadcast;

/// The number of past events kept for subscribers that use `since`.
const EVENT_HISTORY_LEN: usize = 1024;
/// The number of past events that are compressed together.
const EVENTS_PER_BLOCK: usize = 64;

/// An event about a container, image, network, volume or the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// `container`, `image`, `network`, `volume`, `daemon`.
    pub kind: &'static str,
    /// `create`, `start`, `die`, `health_status: healthy`, …
    pub action: String,
    /// The object that the event is about.
    pub actor: EventActor,
    /// The time of the event.
    pub time: Timestamp,
}

/// The object that an event is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventActor {
    /// The object's ID, or the name of a volume or image.
    pub id: String,
    /// `name`, `image`, labels, `exitCode`, …
    pub attributes: BTreeMap<String, String>,
}

/// An event to publish: the kind of object, the action, and the object.
pub(crate) type PendingEvent = (&'static str, &'static str, EventActor);

/// The bus on which events are published. Cheap to clone.
#[derive(Clone)]
pub struct EventBus {
    inner: Arc<EventBusInner>,
}

struct EventBusInner {
    clock: SharedClock,
    past: Mutex<EventHistory>,
    count: AtomicU64,
    sender: broadcast::Sender<Arc<Event>>,
}

/// The event history, in a few compressed blocks. Each event repeats its container's labels. As [`Event`]s, they would be
/// tens of thousands of short strings, scattered over the memory that a large deployment has used, so that none of it
/// could be returned to the system.
#[derive(Default)]
struct EventHistory {
    /// The events of `blocks`, followed by those of `newest`.
    events: VecDeque<EventHistoryEntry>,
    /// Earlier values of `newest`, compressed.
    blocks: VecDeque<Box<[u8]>>,
    /// For each event a line with its action, and the actor's id and attributes, as JSON.
    newest: Vec<u8>,
}

#[derive(Clone, Copy)]
struct EventHistoryEntry {
    kind: &'static str,
    time: Timestamp,
}

impl EventHistory {
    fn push(&mut self, event: &Event) {
        let text = (&event.action, &event.actor.id, &event.actor.attributes);
        serde_json::to_writer(&mut self.newest, &text).expect("strings always serialize as JSON");
        self.newest.push(b'\n');
        self.events.push_back(EventHistoryEntry { kind: event.kind, time: event.time });

        if self.events.len().is_multiple_of(EVENTS_PER_BLOCK) {
            let lines = std::mem::take(&mut self.newest);
            self.blocks.push_back(lz4_flex::block::compress_prepend_size(&lines).as_slice().into());
        }

        if self.events.len() == EVENT_HISTORY_LEN + EVENTS_PER_BLOCK {
            self.blocks.pop_front();
            self.events.drain(..EVENTS_PER_BLOCK);
        }
    }

    /// Returns the events since a time, the oldest first.
    fn since(&self, since: Timestamp) -> VecDeque<Arc<Event>> {
        let unpack = |block| lz4_flex::block::decompress_size_prepended(block).expect("the block was compressed here");
        let texts: Vec<Vec<u8>> = self.blocks.iter().map(|block| unpack(block)).collect();
        let lines = texts.iter().chain([&self.newest]).flat_map(|text| text.split_inclusive(|byte| *byte == b'\n'));
        let surplus = self.events.len().saturating_sub(EVENT_HISTORY_LEN);

        let mut found = VecDeque::new();
        for (&EventHistoryEntry { kind, time }, line) in self.events.iter().zip(lines).skip(surplus) {
            if time >= since
                && let Ok((action, id, attributes)) = json::from_slice(line)
            {
                found.push_back(Arc::new(Event { kind, action, actor: EventActor { id, attributes }, time }));
            }
        }
        found
    }
}

/// Past events, followed by new ones.
pub struct EventSubscription {
    replay: VecDeque<Arc<Event>>,
    receiver: broadcast::Receiver<Arc<Event>>,
}

impl EventBus {
    /// Creates a bus without any events.
    pub fn new(clock: SharedClock) -> Self {
        let (sender, _) = broadcast::channel(EVENT_HISTORY_LEN);
        Self { inner: Arc::new(EventBusInner { clock, past: Mutex::default(), count: AtomicU64::new(0), sender }) }
    }

    /// Publishes an event to all subscribers. The API itself publishes its changes to images, networks and volumes.
    pub fn publish(&self, kind: &'static str, action: impl Into<String>, actor: EventActor) {
        let event = Arc::new(Event { kind, action: action.into(), actor, time: self.inner.clock.now() });
        // Sent under the lock, so that a subscriber sees each event once: in the past or in the channel.
        let mut past = self.inner.past.lock().unwrap_or_else(PoisonError::into_inner);
        past.push(&event);
        self.inner.count.fetch_add(1, Ordering::Relaxed);
        let _ = self.inner.sender.send(event);
    }

    /// Returns the number of events so far, and the number of subscribers.
    pub fn counts(&self) -> (u64, usize) {
        (self.inner.count.load(Ordering::Relaxed), self.inner.sender.receiver_count())
    }

    /// Subscribes to the events since a time (as far as they are kept), and to all new ones. `None` starts now.
    pub fn subscribe(&self, since: Option<Timestamp>) -> EventSubscription {
        let past = self.inner.past.lock().unwrap_or_else(PoisonError::into_inner);
        let replay = since.map(|since| past.since(since)).unwrap_or_default();
        EventSubscription { replay, receiver: self.inner.sender.subscribe() }
    }
}

impl EventSubscription {
    /// Returns the next past event, if any is left.
    pub fn next_past(&mut self) -> Option<Arc<Event>> {
        self.replay.pop_front()
    }

    /// Returns the next event, or `None` once the engine is closed. A reader that is far too slow misses the oldest
    /// ones.
    #[hoist_toolbox::boxed]
    pub async fn next(&mut self) -> Option<Arc<Event>> {
        if let Some(event) = self.replay.pop_front() {
            return Some(event);
        }
        loop {
            match self.receiver.recv().await {
                Ok(event) => return Some(event),
                Err(broadcast::error::RecvError::Lagged(missed)) => {
                    tracing::warn!(missed, "dropping events for a slow subscriber");
                }
                Err(broadcast::error::RecvError::Closed) => return None,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_events_are_kept_and_their_memory_is_bounded() {
        let at = |second: usize| Timestamp::from_second(i64::try_from(second).unwrap()).unwrap();
        let event = |number: usize, text: usize| Event {
            kind: "container",
            action: "start".into(),
            actor: EventActor { id: number.to_string(), attributes: [("label".to_owned(), "\n".repeat(text))].into() },
            time: at(number),
        };
        let mut past = EventHistory::default();
        (0..EVENT_HISTORY_LEN).for_each(|number| past.push(&event(number, 4096)));
        let bytes = past.blocks.iter().map(|block| block.len()).sum::<usize>() + past.newest.capacity();
        assert!(bytes < EVENT_HISTORY_LEN * 100, "{bytes}");

        (EVENT_HISTORY_LEN..2 * EVENT_HISTORY_LEN + 7).for_each(|number| past.push(&event(number, number % 3)));
        let found = past.since(at(0));
        assert_eq!(found.len(), EVENT_HISTORY_LEN);
        assert_eq!(
            (&*found[0], &**found.back().unwrap()),
            (&event(EVENT_HISTORY_LEN + 7, (EVENT_HISTORY_LEN + 7) % 3), &event(2 * EVENT_HISTORY_LEN + 6, 2))
        );
        assert_eq!(past.since(at(2 * EVENT_HISTORY_LEN + 5)).len(), 2);
        assert_eq!(past.blocks.len(), EVENT_HISTORY_LEN / EVENTS_PER_BLOCK);
    }
}
