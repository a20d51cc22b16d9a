//! The service that renews certificates between applies (ADR 0023). The programs that use them reread the files, so nothing restarts.
#![expect(clippy::disallowed_methods, reason = "connects to members of etcd")]

mod approvals;
mod approver;
mod serving_request;

use std::io;
use std::path::Path;
use std::time::Duration;

use clients::etcd::{Api, CallError};
use formats::renewal::{Approver, Settings};
use formats::service::AgentService;
use futures_util::future::OptionFuture;
use rustix::fs::Mode;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::daemon;
use crate::error::{AgentError, chain};
use crate::host::files::owner::Owner;
use crate::host::files::path_handle::{HostPath, Root};
use crate::host::files::put::{Wanted, put};
use crate::host::log::log;
use crate::host::pem::{credentials, read_pem};
use crate::host::pki;
use crate::host::pki::ca::Ca;
use crate::host::pki::leaf::Leaf;
use crate::host::state::lock;
use crate::host::system::clock;
use crate::services::cluster::endpoints;
use crate::services::cluster::leases::Leases;
use crate::services::monitor::services;

/// The connection timeout, after which the next etcd member is tried.
const CONNECT_LIMIT: Duration = Duration::from_secs(3);

struct Renewal<'a> {
    root: Root,
    settings: &'a Settings,
}

/// The result of one attempt at all renewals.
struct Pass {
    errors: Vec<String>,
    /// True if a renewal has failed on a read-only file system.
    is_read_only: bool,
}

/// Runs the renewal service until the process is terminated.
pub(crate) fn renew_certificates(settings: &Settings, root: Option<&Path>) -> io::Result<()> {
    let renewal = Renewal { root: Root::open(root).map_err(io::Error::other)?, settings };
    // A renewal through etcd takes three passes, which must fit between two fifths and one third of the remaining lifetime.
    let pause = Duration::from_secs((settings.lifetime / 300).clamp(1, 30).into());
    let renew = async {
        let mut logged = Vec::new();
        loop {
            sleep(pause).await;
            let pass = renewal.pass().await;
            pass.errors.iter().filter(|it| !logged.contains(*it)).for_each(|it| log(it));
            if pass.is_read_only {
                // A directory that was recreated is read-only in the service's sandbox, until systemd starts the service again.
                return;
            }
            logged = pass.errors;
        }
    };
    let in_cluster = async {
        if let Some(it) = &settings.approver {
            Box::pin(work_in_cluster(&renewal.root, root, it)).await;
        }
    };
    let leases = settings
        .approver
        .as_ref()
        .map(|it| Leases::new(&renewal.root, it, || approver::credentials(&renewal.root, it)));
    let hand_over = OptionFuture::from(leases.as_ref().map(|it| Box::pin(it.run())));
    let finish = OptionFuture::from(leases.as_ref().map(|it| Box::pin(it.finish())));
    let others = async {
        tokio::join!(in_cluster, hand_over);
        std::future::pending::<()>().await;
    };
    let work = async {
        tokio::select! {
            () = renew => {}
            () = others => {}
        }
    };
    daemon::run_with_end(&AgentService::RENEWAL, work, async { finish.await.unwrap_or_default() })
}

/// Does the further work of a control plane node. `prefix` is the root directory of a local host.
async fn work_in_cluster(root: &Root, prefix: Option<&Path>, settings: &Approver) {
    let answer = async {
        if let Some(dns) = settings.dns {
            services::serve(settings.server, dns).await;
        }
    };
    let publish = async {
        if let Some(service) = &settings.service {
            let ca =
                format!("{}{}/ca.crt", prefix.unwrap_or(Path::new("")).display(), settings.pki);
            endpoints::keep(service, ca, async || approver::connect(root, settings).await).await;
        }
    };
    tokio::join!(approver::run(root, settings), answer, publish);
}

impl Renewal<'_> {
    /// Renews all due certificates, and answers other hosts' requests. One failure does not block the rest.
    async fn pass(&self) -> Pass {
        let mut pass = Pass { errors: Vec::new(), is_read_only: false };
        for (path, ca) in &self.settings.certificates {
            let Err(error) = self.renew(path, ca).await else { continue };
            pass.errors.push(format!("cannot renew {path}: {}", chain(&error)));
            if let AgentError::Failed { source, .. } = error {
                pass.is_read_only |= source.kind() == io::ErrorKind::ReadOnlyFilesystem;
            }
        }
        if let Some(ca) = &self.settings.signs_with {
            pass.errors.extend(self.answer_requests(ca).await.err().map(|it| chain(&it)));
        }
        pass
    }

    async fn renew(&self, path: &str, ca: &str) -> Result<(), AgentError> {
        let (present, now) = (read_pem(&self.root, path.as_bytes())?, clock::now());
        let ca = Ca::find(&self.root, &HostPath::parse(ca.as_bytes())?)?;
        let renewed = match ca.and_then(|it| Some((Leaf::parse(&present, &it.certificate)?, it))) {
            Some((leaf, ca)) if leaf.is_due(now) => {
                Some(leaf.renew(&ca, self.settings.lifetime, now)?)
            }
            Some(_) => None,
            None => self.request(&present).await?,
        };
        let Some(renewed) = renewed else { return Ok(()) };
        // An apply may be reissuing the certificate with other names, or may have done so since it was read.
        let Some(_lock) = lock::try_hold(&self.root, &self.settings.lock)? else { return Ok(()) };
        if read_pem(&self.root, path.as_bytes())? == present {
            let mode = Mode::from_raw_mode(0o644);
            let wanted = Wanted { content: renewed.as_bytes(), mode, owner: Owner::of_agent() };
            put(&self.root.handle(&HostPath::parse(path.as_bytes())?)?, wanted)?;
            log(&format!("renewed {path}"));
        }
        Ok(())
    }

    /// Requests the renewal of a due certificate by storing it in etcd. Returns the renewed certificate once another host has signed it.
    async fn request(&self, present: &str) -> Result<Option<String>, AgentError> {
        let ca = read_pem(&self.root, self.settings.credentials[0].as_bytes())?;
        let leaf = Leaf::parse(present, &ca).ok_or_else(|| {
            AgentError::Refused(
                "the certificate is missing, or was issued by another CA: run `terraform apply`"
                    .to_owned(),
            )
        })?;
        if !leaf.is_due(clock::now()) {
            return Ok(None);
        }
        let (id, leaf) = (&leaf.id(), &leaf);
        let exchange = async |api: &Api| {
            let found = api.renewals().await?.remove(id);
            let answer = found.as_ref().and_then(|it| Leaf::parse(it, &ca));
            if answer.is_some_and(|it| it.succeeds(leaf, clock::now())) {
                return api.set_renewal(id, None).await.map(|()| found);
            }
            if found.as_deref() != Some(present) {
                api.set_renewal(id, Some(present)).await?;
                log("requested a new certificate from the etcd hosts");
            }
            Ok(None)
        };
        self.with_etcd(exchange).await
    }

    async fn answer_requests(&self, ca: &str) -> Result<(), AgentError> {
        let newest =
            Ca::find(&self.root, &HostPath::parse(formats::renewal::newest(ca).as_bytes())?)?;
        let present = pki::find(&self.root, &HostPath::parse(ca.as_bytes())?)?;
        for (id, pem) in self.with_etcd(async |api| api.renewals().await).await? {
            let signed = newest
                .iter()
                .chain([&present])
                .find_map(|it| Some((Leaf::parse(&pem, &it.certificate)?, it)));
            let Some((leaf, ca)) = signed else { continue };
            let Some(lifetime) = leaf.lifetime_on_request(clock::now()) else { continue };
            let renewed = leaf.renew(ca, lifetime, clock::now())?;
            self.with_etcd(async |api| api.set_renewal(&id, Some(&renewed)).await).await?;
            log(&format!("renewed the certificate of the API server with the key {}", leaf.id()));
        }
        Ok(())
    }

    /// Runs `call` against each etcd member in turn until it succeeds.
    async fn with_etcd<T>(
        &self,
        call: impl AsyncFn(&Api) -> Result<T, CallError>,
    ) -> Result<T, AgentError> {
        let files = self.settings.credentials.each_ref().map(String::as_bytes);
        let credentials = credentials(&self.root, files)?;
        let mut answer = Err(AgentError::Invalid("no etcd endpoint is configured".to_owned()));
        for address in &self.settings.endpoints {
            let endpoint = address.to_string();
            let attempt = async {
                let stream = async { timeout(CONNECT_LIMIT, TcpStream::connect(address)).await? };
                let stream =
                    stream.await.map_err(AgentError::failed(format!("connect to {endpoint}")))?;
                let called =
                    async { call(&Api::open(stream, address.ip(), &credentials).await?).await };
                called
                    .await
                    .map_err(io::Error::other)
                    .map_err(AgentError::failed(format!("query etcd at {endpoint}")))
            };
            answer = attempt.await;
            if answer.is_ok() {
                break;
            }
        }
        answer
    }
}
