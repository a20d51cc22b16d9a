//! A fake Kubernetes component for tests. It provides TLS and HTTP, and the test supplies the responses.

use std::io;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::DuplexStream;
use tokio_rustls::TlsAcceptor;
use tonic::body::Body;

pub use crate::etcd::fake::identity;
use crate::tls::backend;

/// The `Date` header of every response.
const NOW: &str = "Sun, 29 Nov 2026 14:58:02 GMT";

/// The body with which a busy API server rejects a request. Such a response comes after the request has waited in a queue.
pub const THROTTLED: &str = "Too many requests, please try again later.";

/// The body of a write that a webhook has delayed until its timeout, and whose failure is ignored.
pub const DELAYED: &str = r#"{"delayed":true}"#;

/// The default timeout of a webhook.
const WEBHOOK_LIMIT: Duration = Duration::from_secs(10);

/// The time for which a throttled request waits in its queue: a quarter of the API server's timeout.
const QUEUE_LIMIT: Duration = Duration::from_secs(15);

/// Returns the TLS configuration of a component with a self-signed certificate.
pub fn self_signed_identity() -> Option<Arc<ServerConfig>> {
    static OWN: LazyLock<Option<Arc<ServerConfig>>> = LazyLock::new(|| {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).ok()?;
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).ok()?;
        let mut config = ServerConfig::builder_with_provider(Arc::new(backend()))
            .with_safe_default_protocol_versions()
            .ok()?
            .with_no_client_auth()
            .with_single_cert(vec![made.cert.der().clone()], key)
            .ok()?;
        config.alpn_protocols = vec![b"h2".to_vec()];
        Some(Arc::new(config))
    });
    OWN.clone()
}

/// Returns a Lease, as JSON, that its holder renewed one second ago.
pub fn lease(holder: &str) -> String {
    format!(
        r#"{{"spec":{{"holderIdentity":"{holder}","leaseDurationSeconds":15,"acquireTime":"2026-11-29T14:00:00.000000Z","renewTime":"2026-11-29T14:58:01.000000Z"}}}}"#
    )
}

/// A handler that maps a request path to the response's status and body.
pub type Answer = Box<dyn Fn(&str) -> (u16, String) + Send + Sync>;

/// A request that a fake API server has received.
#[derive(Debug)]
pub struct Received {
    pub method: String,
    pub path: String,
    /// The query, without the `?`.
    pub query: String,
    /// The JSON body, or null if there is none.
    pub body: serde_json::Value,
}

/// Serves one connection until the client disconnects or fails the TLS handshake.
pub async fn serve(stream: DuplexStream, identity: Arc<ServerConfig>, answer: Answer) {
    serve_requests(stream, identity, Box::new(move |it: &Received| Some(answer(&it.path)))).await;
}

/// A handler that maps a request to the response's status and body. With `None`, the response is lost.
pub type Handler = Box<dyn Fn(&Received) -> Option<(u16, String)> + Send + Sync>;

/// Serves one connection like [`serve`], with a handler that sees the whole request.
pub async fn serve_requests(stream: DuplexStream, identity: Arc<ServerConfig>, handler: Handler) {
    let Ok(stream) = TlsAcceptor::from(identity).accept(stream).await else { return };
    let handler = Arc::new(handler);
    let service = service_fn(move |request: http::Request<Incoming>| {
        let handler = Arc::clone(&handler);
        async move {
            let (head, body) = request.into_parts();
            let body = crate::body::whole(body, 1 << 20).await.unwrap_or_default();
            let received = Received {
                method: head.method.to_string(),
                path: head.uri.path().to_owned(),
                query: head.uri.query().unwrap_or_default().to_owned(),
                body: serde_json::from_slice(&body).unwrap_or_default(),
            };
            let Some((status, text)) = handler(&received) else {
                return Err(io::Error::other("the response is lost"));
            };
            if text == DELAYED {
                tokio::time::sleep(WEBHOOK_LIMIT).await;
            }
            let is_throttled = text == THROTTLED;
            let mut response = http::Response::new(Body::new(text));
            if is_throttled {
                tokio::time::sleep(QUEUE_LIMIT).await;
                response.headers_mut().insert("retry-after", http::HeaderValue::from_static("1"));
            }
            *response.status_mut() = http::StatusCode::from_u16(status).unwrap_or_default();
            response.headers_mut().insert("date", http::HeaderValue::from_static(NOW));
            Ok(response)
        }
    });
    let server = http2::Builder::new(TokioExecutor::new());
    // The test observes connection errors on the client's side.
    let _ = server.serve_connection(TokioIo::new(stream), service).await;
}
