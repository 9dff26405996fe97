//! The change feed of a keyspace, as a stream of events.

use crate::{
    entry::{Entry, State},
    error::Error,
    keyspace::Keyspace,
    link::Link,
    polling::{PollTimes, Poller},
};
use bytes::Bytes;
use futures::{Stream, stream};
use merganser_proto::v1;
use std::{collections::VecDeque, mem, sync::Arc, time::Duration};

/// An event of a [`Feed`]. A caller that applies all of them holds a copy of the keyspace.
#[derive(Clone, Debug)]
pub enum FeedEvent {
    /// A listing of all keys begins. Discard the saved cursor. Then either discard all keys, or mark them and
    /// discard those that are still marked at [`FeedEvent::ListingDone`].
    ///
    /// A feed without a cursor begins with this. Otherwise it occurs only with [`Feed::allow_reset`].
    Reset {
        /// Why the feed could not continue, for people. It is empty if there was no cursor.
        reason: String,
    },
    /// A key has this value, or these siblings.
    Changed(Box<Entry>),
    /// A key was deleted or has expired. The caller may never have seen it.
    Removed {
        /// The key, including its sort key.
        key: Bytes,
    },
    /// The listing is complete. Keys that it did not deliver are gone.
    ListingDone,
    /// Store the effects of all earlier events, and with or after them the cursor. An idle feed repeats this once
    /// a minute.
    Checkpoint {
        /// The position for [`Feed::resume`].
        cursor: Bytes,
        /// Whether the listing is complete and no further changes are waiting.
        caught_up: bool,
        /// The age of the oldest change that is waiting, or zero if none is known.
        lag: Duration,
    },
    /// No node can serve the feed. It keeps trying, and misses nothing.
    Interrupted(Error),
}

/// The change feed of a keyspace, created by [`Keyspace::changes`].
///
/// It reports states, not writes: it may skip or repeat a key's intermediate states, but never misses the final
/// one. It does not take part in a session.
///
/// ```no_run
/// # async fn example(orders: merganser_client::Keyspace, saved: Vec<u8>) -> Result<(), merganser_client::Error> {
/// use futures::TryStreamExt;
/// use merganser_client::FeedEvent;
///
/// let mut events = orders.changes().resume(saved).events();
/// while let Some(event) = events.try_next().await? {
///     match event {
///         FeedEvent::Changed(order) => println!("store {:?}", order.value()?),
///         FeedEvent::Removed { key } => println!("remove {key:?}"),
///         FeedEvent::Checkpoint { cursor, .. } => println!("commit, and save {cursor:?}"),
///         _ => {}
///     }
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Debug)]
pub struct Feed {
    keyspace: Keyspace,
    request: v1::ChangesRequest,
    allows_reset: bool,
}

impl Keyspace {
    /// Lists all keys, and then follows their changes. The keyspace needs the setting `change_feed_ms`.
    pub fn changes(&self) -> Feed {
        let request = v1::ChangesRequest { keyspace: self.name().into(), ..Default::default() };
        Feed { keyspace: self.clone(), request, allows_reset: false }
    }
}

impl Feed {
    /// Continues from the cursor of a [`FeedEvent::Checkpoint`], in any process. An empty one starts anew.
    #[must_use]
    pub fn resume(mut self, cursor: impl Into<Bytes>) -> Feed {
        self.request.cursor = cursor.into();
        self
    }

    /// Starts without a listing, both at first and after a reset, which also works while a node is down. Every
    /// change after [`FeedEvent::Reset`] is delivered, and no [`FeedEvent::ListingDone`] follows.
    #[must_use]
    pub fn start_from_now(mut self) -> Feed {
        self.request.from_now = true;
        self
    }

    /// Declares that the caller handles [`FeedEvent::Reset`] at any time.
    ///
    /// Without this, a feed that cannot continue from its cursor fails with [`Error::InvalidArgument`], because a
    /// caller that ignored the reset would keep deleted keys forever.
    #[must_use]
    pub fn allow_reset(mut self) -> Feed {
        self.allows_reset = true;
        self
    }

    /// Follows only segment `index` (counted from 0) of `count` segments, where `count` is at most 64. A cursor
    /// also works for any part of its segment.
    #[must_use]
    pub fn segment(mut self, index: u32, count: u32) -> Feed {
        (self.request.segment, self.request.segments) = (index, count);
        self
    }

    /// Makes the value of each entry the answer to a query of the keyspace's replicated type, such as a counter's
    /// total. See [`Keyspace::query`] for `path`.
    #[must_use]
    pub fn query(mut self, path: impl Into<Bytes>) -> Feed {
        self.request.query = Some(path.into());
        self
    }

    /// Sets the maximum number of keys between two checkpoints, from 1 to 4,096. The default is 250.
    #[must_use]
    pub fn page_limit(mut self, limit: u32) -> Feed {
        self.request.limit = limit;
        self
    }

    /// Streams the events. The stream ends only after an error, which is either permanent or a failure to reach any
    /// node at the start. Drop it to stop.
    pub fn events(self) -> impl Stream<Item = Result<FeedEvent, Error>> + Send + Unpin + 'static {
        // Any node can serve a feed. This spreads the segments over the nodes.
        let place = Bytes::copy_from_slice(&self.request.segment.to_be_bytes());
        let poller = Poller::new(self.keyspace.clone(), place);
        let consumer = Consumer { feed: self, poller, steps: VecDeque::new(), was_reset: false };
        Box::pin(stream::try_unfold(consumer, |mut consumer| async {
            Ok(Some((consumer.next().await?, consumer)))
        }))
    }
}

/// A part of a reply that the caller has not had yet.
enum Step {
    Event(FeedEvent),
    /// An item that is too large is read only in its turn, so that at most one is in memory.
    Item(Box<v1::ScanItem>),
}

/// A running feed.
struct Consumer {
    feed: Feed,
    poller: Poller,
    steps: VecDeque<Step>,
    was_reset: bool,
}

impl Consumer {
    async fn next(&mut self) -> Result<FeedEvent, Error> {
        let error = match self.advance().await {
            Ok(event) => return Ok(event),
            Err(error) => error,
        };
        // The cursor has not passed these steps, so the next poll repeats them. Without a cursor, that is a reset.
        self.steps.clear();
        let can_repeat = self.feed.allows_reset || !self.feed.request.cursor.is_empty() || !self.was_reset;
        // A node has accepted the request. A listing needs all nodes, so one that is down must not be fatal.
        if matches!(error, Error::NotEnoughReplicas { .. }) {
            self.poller.count_as_started();
        }
        if self.poller.survives(&error) && can_repeat {
            Ok(FeedEvent::Interrupted(error))
        } else {
            Err(error)
        }
    }

    async fn advance(&mut self) -> Result<FeedEvent, Error> {
        loop {
            match self.steps.pop_front() {
                None => self.poll().await?,
                Some(Step::Item(item)) => {
                    let (key, state) = self.poller.read(*item).await?;
                    let entry = self.feed.keyspace.entry(key.clone(), state)?;
                    return Ok(match entry.state() {
                        State::Found => FeedEvent::Changed(Box::new(entry)),
                        State::NotFound | State::Deleted => FeedEvent::Removed { key },
                    });
                }
                Some(Step::Event(event)) => {
                    if let FeedEvent::Checkpoint { cursor, .. } = &event {
                        self.feed.request.cursor = cursor.clone();
                    }
                    return Ok(event);
                }
            }
        }
    }

    /// Fetches a reply, and queues its steps.
    async fn poll(&mut self) -> Result<(), Error> {
        let Feed { keyspace, request, .. } = &self.feed;
        let send = |link: Arc<Link>, PollTimes { timeout_ms, wait_ms }| async move {
            let request = v1::ChangesRequest { wait_ms: Some(wait_ms), timeout_ms, ..request.clone() };
            link.changes(request, keyspace.client().traceparent()).await
        };
        let reply = self.poller.poll(send).await?;
        if reply.reset {
            // The caller may now discard its keys, so no later poll may continue from the old cursor.
            let old_cursor = mem::take(&mut self.feed.request.cursor);
            if !old_cursor.is_empty() && !self.feed.allows_reset {
                let reason = format!(
                    "the feed cannot continue from it ({}); discard it and all keys that it delivered, or \
                     handle resets and use `allow_reset`",
                    reply.reset_reason
                );
                return Err(Error::InvalidArgument { field: "cursor".into(), reason });
            }
            self.was_reset = true;
            self.steps.push_back(Step::Event(FeedEvent::Reset { reason: reply.reset_reason }));
        }
        for item in reply.items {
            self.steps.push_back(Step::Item(Box::new(item)));
        }
        if reply.listing_done {
            self.steps.push_back(Step::Event(FeedEvent::ListingDone));
        }
        self.steps.push_back(Step::Event(FeedEvent::Checkpoint {
            cursor: reply.cursor,
            caught_up: !reply.more,
            lag: Duration::from_millis(reply.lag_ms),
        }));
        Ok(())
    }
}
