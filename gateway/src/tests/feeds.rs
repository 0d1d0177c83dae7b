//! Servers that keep a feed open, and are polled only when it ends.

use std::{
    convert::Infallible,
    sync::atomic::{AtomicUsize, Ordering},
};

use axum::{body::Body, routing::get};
use futures::stream;
use tokio::sync::watch;

use super::*;
use crate::feed::FEED_TYPE;

/// Returns a feed that repeats a line, and is silent while there is none.
fn feed(line: watch::Receiver<Option<String>>) -> Response {
    let pace = tokio::time::interval(Duration::from_millis(20));
    let lines = stream::unfold((line, pace), |(mut line, mut pace)| async move {
        pace.tick().await;
        let text = line.wait_for(Option::is_some).await.ok()?.clone()?;
        Some((Ok::<_, Infallible>(text + "\n"), (line, pace)))
    });
    ([("content-type", FEED_TYPE)], Body::from_stream(lines)).into_response()
}

fn wants_feed(headers: &HeaderMap) -> bool {
    headers.get("accept").is_some_and(|kind| kind == FEED_TYPE)
}

fn status(height: u64, is_ready: bool) -> Option<String> {
    let status = json!({
        "peer_id": "any", "chain_id": 7777, "genesis_hash": Hash([1; 32]), "height": height, "epoch": 0, "syncing": false,
        "ready": is_ready,
    });
    Some(status.to_string())
}

/// Waits until three rounds of the watch have passed without a poll. On a busy machine a line may be late, and polls resume.
async fn until_not_polled(client: &Client, polls: &AtomicUsize) {
    let (mut rounds, started) = (client.gateway.warnings.subscribe(), Instant::now());
    let mut counts = Vec::new();
    while !matches!(counts[..], [.., first, _, _, last] if first == last) {
        assert!(started.elapsed() < SOON, "still polled: {counts:?}");
        rounds.changed().await.unwrap();
        counts.push(polls.load(Ordering::Relaxed));
    }
}

/// A gateway that reads the feed of one node.
struct Fed {
    client: Client,
    node: Node,
    line: watch::Sender<Option<String>>,
    probes: Arc<AtomicUsize>,
}

impl Fed {
    async fn start() -> Self {
        let (line, lines) = watch::channel(status(6, true));
        let probes = Arc::<AtomicUsize>::default();
        let counted = Arc::clone(&probes);
        let route =
            async move |chain: State<Arc<Mutex<Chain>>>, headers: HeaderMap, body: Json<Value>| {
                if wants_feed(&headers) {
                    return feed(lines);
                }
                counted.fetch_add(1, Ordering::Relaxed);
                answer_body(chain, headers, body).await
            };
        let chain = Arc::new(Mutex::new(Chain {
            height: 5,
            genesis: 1,
            ..Chain::default()
        }));
        let routes = Router::new().route("/", post(route));
        let (address, stop, serving) = serve(routes.with_state(Arc::clone(&chain)));
        let node = Node {
            address,
            chain,
            stop,
            serving,
        };
        let fed = Self {
            client: Client::before(&[&node]).await,
            node,
            line,
            probes,
        };
        until("only the feed has this head", || fed.height() == 6).await;
        fed
    }

    fn height(&self) -> u64 {
        self.client.gateway.relay.nodes.all()[0].head().height()
    }

    fn lost(&self) -> u64 {
        self.client.gateway.relay.metrics.node_loss_events.get()
    }
}

#[tokio::test]
async fn a_node_that_streams_its_status_is_not_polled() {
    let fed = Fed::start().await;
    until_not_polled(&fed.client, &fed.probes).await;
    fed.line.send_replace(status(9, true));
    until("the head is known", || fed.height() == 9).await;
}

#[tokio::test]
async fn a_hanging_node_is_marked_as_lost_although_its_status_stream_stays_open() {
    let fed = Fed::start().await;
    fed.node.chain().ignored_probes = Some(0);
    fed.line.send_replace(None);
    until("it is lost", || fed.lost() == 1).await;
}

#[tokio::test]
async fn a_node_whose_status_stream_reports_it_cut_off_from_its_peers_is_marked_as_lost() {
    let fed = Fed::start().await;
    fed.node.chain().is_alone = true;
    fed.line.send_replace(status(6, false));
    until("it is lost", || fed.lost() == 1).await;
}

#[tokio::test]
async fn the_registry_is_polled_again_when_its_feed_ends() {
    let (first, second) = (Node::start(5), Node::start(5));
    let list = |nodes: &[(&str, &Node)]| {
        let listed =
            |(id, node): &(&str, &Node)| ((*id).to_owned(), registry::listed(id, node, true));
        registry::status(Value::Object(nodes.iter().map(listed).collect()))
    };
    let (lists, current) = watch::channel(list(&[("node1", &first)]));
    let (line, lines) = watch::channel(Some(String::new()));
    let polls = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&polls);
    let route = async move |headers: HeaderMap| {
        if wants_feed(&headers) {
            return feed(lines);
        }
        counted.fetch_add(1, Ordering::Relaxed);
        let list = current.borrow().clone();
        ([("etag", "\"1\"")], Json(list)).into_response()
    };
    let (address, _, _) = serve(Router::new().route("/status", get(route)));
    let client = Client::with(&[], |args| {
        args.registry_urls = format!("http://{address}").parse().ok();
    })
    .await;
    until_not_polled(&client, &polls).await;
    let nodes = &client.gateway.relay.nodes;
    assert_eq!(nodes.count(), 1);

    lists.send_replace(list(&[("node1", &first), ("node2", &second)]));
    line.send_replace(None);
    until("the new node is found", || nodes.count() == 2).await;
}
