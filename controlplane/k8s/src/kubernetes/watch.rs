//! Keeps a table equal to the objects of one kind, through outages of the API server and expired watches.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::BoxStream;
use imbl::OrdMap;
use kube::Api;
use kube::runtime::watcher::{self, Event};
use tokio::time::{Instant, sleep};

use super::{Key, Kubernetes, Object, Resource};
use crate::http::with_causes;
use crate::report::{Reporter, Retries};

/// Objects by name. A clone shares its memory with the original, and a comparison of the two skips what they share.
pub(crate) type Table<T> = OrdMap<Key, Arc<T>>;

/// The number of objects in one response. The memory of the controller has its peak while it decodes one.
const PAGE: u32 = 100;
const WATCH_SECONDS: u32 = 60;
/// The time after which the controller looks again for a kind that is not installed.
const MISSING_KIND_PAUSE: Duration = Duration::from_secs(5);
/// The time without another error after which a watch counts as working again.
const QUIET: Duration = Duration::from_secs(10);

/// The objects of one kind that the controller watches.
pub(crate) struct Watch<T> {
    pub(crate) resource: Resource,
    /// A label selector; empty for all objects.
    pub(crate) labels: &'static str,
    /// Reduces an object to what the controller needs.
    pub(crate) read: fn(Object) -> T,
}

impl<T: PartialEq> Watch<T> {
    /// Calls `publish` with the table when it is complete, and after each change. A kind that is not installed has an empty
    /// table. Never returns.
    pub(crate) async fn run(self, kubernetes: Kubernetes, reporter: Reporter, publish: impl Fn(Table<T>)) {
        self.run_with_fields("", kubernetes, reporter, publish).await;
    }

    /// Watches the objects that match the field selector `fields`, and never returns. Calls `publish` with the whole
    /// table after each complete list and after each change.
    pub(crate) async fn run_with_fields(
        self,
        fields: &str,
        kubernetes: Kubernetes,
        reporter: Reporter,
        publish: impl Fn(Table<T>),
    ) {
        let mut events = Events::new(kubernetes, self.resource, self.labels, fields, reporter);
        let mut table = Table::new();
        // The rows of a list that is still arriving. They replace `table` once the list is complete.
        let mut listed = Table::new();

        loop {
            match events.next().await {
                Some(Event::Init) => listed = Table::new(),
                Some(Event::InitApply(object)) => {
                    let (key, value) = self.row(&table, object);
                    listed.insert(key, value);
                }
                Some(Event::InitDone) => {
                    table = std::mem::take(&mut listed);
                    publish(table.clone());
                }
                Some(Event::Apply(object)) => {
                    let (key, value) = self.row(&table, object);
                    let is_unchanged = table.get(&key).is_some_and(|known| Arc::ptr_eq(known, &value));
                    if !is_unchanged {
                        table.insert(key, value);
                        publish(table.clone());
                    }
                }
                Some(Event::Delete(object)) => {
                    table.remove(&object.key());
                    publish(table.clone());
                }
                None => {
                    // The kind seems not to be installed. Known objects stay, because the 404 may come from a proxy in
                    // front of the API server.
                    if table.is_empty() {
                        publish(table.clone());
                    }
                    sleep(MISSING_KIND_PAUSE).await;
                }
            }
        }
    }

    /// The row of an object, which is the one in `table` if they are equal.
    fn row(&self, table: &Table<T>, object: Object) -> (Key, Arc<T>) {
        let key = object.key();
        let value = (self.read)(object);
        let known = table.get(&key).filter(|known| ***known == value).cloned();
        (key, known.unwrap_or_else(|| Arc::new(value)))
    }
}

/// The events of a watch, which is resumed after errors.
struct Events {
    resource: Resource,
    api: Api<Object>,
    config: watcher::Config,
    stream: BoxStream<'static, watcher::Result<Event<Object>>>,
    retries: Retries,
    /// The time of the last error, until the watch counts as working again.
    failed_at: Option<Instant>,
}

impl Events {
    fn new(kubernetes: Kubernetes, resource: Resource, labels: &str, fields: &str, reporter: Reporter) -> Self {
        let api = Api::<Object>::all_with(kubernetes.0.client, &resource);
        let config = watcher::Config::default().labels(labels).fields(fields).page_size(PAGE).timeout(WATCH_SECONDS);
        let stream = watcher::watcher(api.clone(), config.clone()).boxed();
        let retries = Retries::new(reporter, format!("watch of {}", resource.plural));
        Self { resource, api, config, stream, retries, failed_at: None }
    }

    /// Waits for the next event. Returns `None` if the kind is optional, and the API server does not know it.
    async fn next(&mut self) -> Option<Event<Object>> {
        loop {
            // A resumed watch sends no event if nothing has changed, so a time without errors counts as a success.
            let recovered_at = self.failed_at.unwrap_or_else(Instant::now) + QUIET;
            let event = tokio::select! {
                event = self.stream.next() => event,
                () = tokio::time::sleep_until(recovered_at), if self.failed_at.is_some() => {
                    self.failed_at = None;
                    self.retries.succeeded();
                    continue;
                }
            };

            match event {
                Some(Ok(event)) => return Some(event),
                // The watch has expired. The watcher lists all objects again by itself.
                Some(Err(watcher::Error::WatchError(status))) if status.code == 410 => {}
                Some(Err(watcher::Error::InitialListFailed(kube::Error::Api(status))))
                    if status.code == 404 && self.resource.is_optional() =>
                {
                    return None;
                }
                // The watch cannot resume from its version, so it has to begin with a new list.
                Some(Err(watcher::Error::WatchStartFailed(kube::Error::Api(status))))
                    if matches!(status.code, 404 | 410) =>
                {
                    self.restart();
                    sleep(Duration::from_millis(100)).await;
                }
                Some(Err(error)) => {
                    self.retries.failed(with_causes(&error)).await;
                    self.failed_at = Some(Instant::now());
                }
                None => self.restart(),
            }
        }
    }

    fn restart(&mut self) {
        self.stream = watcher::watcher(self.api.clone(), self.config.clone()).boxed();
    }
}

/// The former and the new value of each row that differs.
pub(crate) fn changes<'a, T: PartialEq>(
    before: &'a Table<T>,
    after: &'a Table<T>,
) -> impl Iterator<Item = (&'a Key, Option<&'a T>, Option<&'a T>)> {
    use imbl::ordmap::DiffItem;
    (!before.ptr_eq(after)).then(|| before.diff(after)).into_iter().flatten().map(|item| match item {
        DiffItem::Add(key, new) => (key, None, Some(&**new)),
        DiffItem::Update { old: (key, old), new: (_, new) } => (key, Some(&**old), Some(&**new)),
        DiffItem::Remove(key, old) => (key, Some(&**old), None),
    })
}

/// The rows of one namespace.
pub(crate) fn in_namespace<'a, T>(table: &'a Table<T>, namespace: &'a str) -> impl Iterator<Item = (&'a Key, &'a T)> {
    let rows = table.range(Key::new(namespace, "")..).take_while(move |(key, _)| key.namespace == namespace);
    rows.map(|(key, value)| (key, &**value))
}
