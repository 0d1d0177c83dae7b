//! Peak memory of retention in a bucket with three million segments, whose listing a thread makes up.

#![allow(clippy::unwrap_used, reason = "a benchmark fails by panicking")]

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    net::{TcpListener, TcpStream},
    num::NonZeroUsize,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    thread,
    time::Instant,
};

use axolotl_archive::{Archive, ArchiveStore, BucketCredentials, Segment, retain};
use axolotl_chain::TimelineAncestry;
use axolotl_common::{Hash, Height};

const SEGMENTS: u64 = 3_000_000;
const PAGE: u64 = 1_000;
static LISTED: AtomicU64 = AtomicU64::new(0);

fn next_page() -> String {
    let (done, timeline) = (
        LISTED.fetch_add(PAGE, Relaxed),
        TimelineAncestry::default().current().into(),
    );
    let mut page = String::from("<ListBucketResult>");
    for last in (done + 1..=done + PAGE).map(Height) {
        let name = Segment {
            timeline,
            first_height: last,
            last_height: last,
            last_block_hash: Hash([1; 32]),
        }
        .name();
        page += &format!(
            "<Contents><Key>{name}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
        );
    }
    if done + PAGE < SEGMENTS {
        page += &format!(
            "<IsTruncated>true</IsTruncated><NextContinuationToken>{done}</NextContinuationToken>"
        );
    }
    page + "</ListBucketResult>"
}

fn answer(mut stream: &TcpStream, key: &[u8]) {
    let lines = BufReader::new(stream).lines().map(Result::unwrap);
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    let body: Vec<u8> = if head.contains("key.age") {
        key.into()
    } else if head.contains("prefix=blocks") {
        next_page().into()
    } else {
        "<ListBucketResult/>".into()
    };
    let head = format!(
        "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    stream
        .write_all(&[head.as_bytes(), &body].concat())
        .unwrap();
}

/// Prints the peak of resident memory, and resets it.
fn print_peak(phase: &str) {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    println!("{phase}: peak of {}", peak.unwrap().trim());
    fs::write("/proc/self/clear_refs", "5").unwrap();
}

#[tokio::main]
async fn main() {
    let credentials = BucketCredentials::read(None, &|name| {
        name.contains("ACCESS_KEY").then(|| "made-up".to_owned())
    })
    .unwrap();
    let store = |url: &str| ArchiveStore::create(&url.parse().unwrap(), &credentials).unwrap();
    let directory = tempfile::tempdir().unwrap();
    Archive::create(
        store(directory.path().to_str().unwrap()),
        "password",
        Hash([1; 32]),
    )
    .unwrap();
    let key = fs::read(directory.path().join("key.age")).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "s3://bucket?endpoint=http://{}",
        listener.local_addr().unwrap()
    );
    thread::spawn(move || {
        listener
            .incoming()
            .for_each(|stream| answer(&stream.unwrap(), &key));
    });

    let archive = Archive::open(store(&url), "password").unwrap();
    print_peak("unlocking the key");
    let started = Instant::now();
    retain(&archive, &TimelineAncestry::default(), NonZeroUsize::MIN).unwrap();
    print_peak(&format!(
        "retention over {} segments, {:.1?}",
        LISTED.load(Relaxed),
        started.elapsed()
    ));
}
