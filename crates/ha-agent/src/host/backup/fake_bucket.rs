//! An in-memory S3 bucket for tests. It listens on a loopback port and implements the requests that the store uses.
#![allow(clippy::disallowed_methods, reason = "a test serves on a loopback port")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use formats::backup::{Bucket, Keys};

/// The objects in the bucket `b`, by key.
pub(super) type Objects = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;
/// The request line and headers of each received request, oldest first.
pub(super) type Heads = Arc<Mutex<Vec<String>>>;

/// Starts an HTTP server and returns its URL and request log. `answer` maps a request's head and body to a status and a body.
pub(super) async fn serve(
    mut answer: impl FnMut(&str, Vec<u8>) -> (u16, Vec<u8>) + Send + 'static,
) -> (String, Heads) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = format!("http://{}", listener.local_addr().unwrap());
    let asked = Heads::default();
    let heads = Arc::clone(&asked);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut text = Vec::new();
            while !text.ends_with(b"\r\n\r\n") {
                text.push(stream.read_u8().await.unwrap());
            }
            let head = String::from_utf8(text).unwrap();
            let length = head.lines().find_map(|it| it.strip_prefix("content-length: "));
            let mut body = vec![0; length.map_or(0, |it| it.parse().unwrap())];
            stream.read_exact(&mut body).await.unwrap();
            let (status, content) = answer(&head, body);
            let length = content.len();
            let begin = format!(
                "HTTP/1.1 {status} x\r\ncontent-length: {length}\r\netag: \"x\"\r\n\
                 last-modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nconnection: close\r\n\r\n"
            );
            // A response to HEAD has the content length of the GET response, but no body.
            let content = if head.starts_with("HEAD") { Vec::new() } else { content };
            heads.lock().unwrap().push(head);
            let _ = stream.write_all(&[begin.into_bytes(), content].concat()).await;
        }
    });
    (at, asked)
}

/// Like [`serve`], for stateless answers that depend only on the request's head.
pub(crate) async fn service(answer: fn(&str) -> (u16, &'static str)) -> (String, Heads) {
    let answer = move |head: &str, _| {
        let (status, content) = answer(head);
        (status, if head.starts_with("HEAD") { "data" } else { content }.into())
    };
    serve(answer).await
}

/// Starts a server that implements the bucket `b`.
pub(crate) async fn serve_bucket() -> (String, Objects, Heads) {
    serve_strict_bucket(|_| None).await
}

/// Like [`serve_bucket`], but answers a request with the status that `rejects` returns for its head.
pub(super) async fn serve_strict_bucket(
    rejects: fn(&str) -> Option<u16>,
) -> (String, Objects, Heads) {
    // The parts of the current upload, by their queries, which begin with their numbers.
    let mut parts = BTreeMap::<String, Vec<u8>>::new();
    let objects = Objects::default();
    let all = Arc::clone(&objects);
    let (at, heads) = serve(move |head, body| {
        if let Some(status) = rejects(head) {
            return (status, Vec::new());
        }
        let mut all = all.lock().unwrap();
        let (method, target) = head.split_once(' ').unwrap();
        let target = target.split_once(' ').unwrap().0;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let Some(key) = path.strip_prefix("/b/").filter(|it| !it.is_empty()) else {
            return (200, listed(&all, query).into_bytes());
        };
        match method {
            "POST" => {
                let content = std::mem::take(&mut parts).into_values().collect::<Vec<_>>().concat();
                if query.contains("uploadId") {
                    all.insert(key.to_owned(), content);
                }
                (200, b"<Result><UploadId>u</UploadId><ETag>x</ETag></Result>".to_vec())
            }
            "PUT" if query.contains("uploadId") => {
                parts.insert(query.to_owned(), body);
                (200, vec![])
            }
            "PUT" if all.contains_key(key) && head.contains("if-none-match: *") => (412, vec![]),
            "PUT" => {
                all.insert(key.to_owned(), body);
                (200, vec![])
            }
            "DELETE" => {
                all.remove(key);
                (204, vec![])
            }
            _ => all.get(key).map_or_else(
                || (404, b"<Error><Code>NoSuchKey</Code></Error>".to_vec()),
                |it| (200, it.clone()),
            ),
        }
    })
    .await;
    (at, objects, heads)
}

/// Renders the listing that `query` requests, as a single page.
fn listed(all: &BTreeMap<String, Vec<u8>>, query: &str) -> String {
    let value = |name: &str| {
        let found = query.split('&').find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
        found.unwrap_or_default().replace("%2F", "/")
    };
    let (prefix, delimiter, after) = (value("prefix"), value("delimiter"), value("start-after"));
    let mut entries = Vec::new();
    for (key, content) in all {
        let Some(rest) = key.strip_prefix(&prefix).filter(|_| after < *key) else { continue };
        let directory = rest.split_once('/').filter(|_| !delimiter.is_empty());
        entries.push(match directory {
            Some((directory, _)) => {
                format!("<CommonPrefixes><Prefix>{prefix}{directory}/</Prefix></CommonPrefixes>")
            }
            None => format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                content.len()
            ),
        });
    }
    // The client's parser requires elements of the same kind to be adjacent.
    entries.sort();
    entries.dedup();
    format!("<ListBucketResult>{}</ListBucketResult>", entries.concat())
}

/// Returns the settings for the bucket `b` at the URL `at`.
pub(crate) fn bucket(at: &str) -> Bucket {
    let (name, endpoint) = ("b".to_owned(), Some(at.to_owned()));
    Bucket { name, endpoint, path_style: true, prefix: "x/".to_owned(), ..Bucket::default() }
}

pub(crate) fn keys() -> Keys {
    let [access_key, secret_key] = ["hunter2", "hunter3"].map(str::to_owned);
    Keys { access_key, secret_key, session_token: None }
}
