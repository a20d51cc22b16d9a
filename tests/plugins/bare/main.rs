//! A minimal plugin for testing the handshake, signals and shutdown of a plugin process.
//!
//! `ReadResource` returns the state that it received. For the type `loud` it writes many log lines, for `panics` it panics in an
//! isolated task, and for `crashes` it panics outside of one. `ApplyResourceChange` records its progress as files in the directory that
//! `planned_private` names: first `started`, then either `finished`, once the test has created the file `release`, or `cancelled`.
#![allow(clippy::disallowed_methods, reason = "records its progress in files for the tests")]
#![allow(
    clippy::expect_used,
    clippy::panic,
    clippy::wildcard_imports,
    reason = "a test plugin that panics on request and uses most protocol messages"
)]

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use tfplugin::isolate::isolate;
use tfplugin::proto::tfplugin6::provider_server::Provider;
use tfplugin::proto::tfplugin6::*;
use tfplugin::serve::{self, About, Lifecycle};
use tonic::{Request, Response, Status};

const ABOUT: About =
    About { address: "example.com/terraform-ha/bare", name: "bare", version: "1.2.3", crates: &[] };

fn main() -> ExitCode {
    serve::run(&ABOUT, |lifecycle| Bare { lifecycle })
}

struct Bare {
    lifecycle: Lifecycle,
}

/// Implements `Provider`. The listed RPCs return the status `Unimplemented`.
macro_rules! unimplemented {
    ($($name:ident: $message:ident,)*) => {
        #[tonic::async_trait]
        impl Provider for Bare {
            $(async fn $name(&self, _: Request<$message::Request>) -> Result<Response<$message::Response>, Status> {
                Err(Status::unimplemented(stringify!($name)))
            })*

            async fn stop_provider(
                &self,
                _: Request<stop_provider::Request>,
            ) -> Result<Response<stop_provider::Response>, Status> {
                self.lifecycle.stop();
                Ok(Response::new(Default::default()))
            }

            async fn read_resource(
                &self,
                request: Request<read_resource::Request>,
            ) -> Result<Response<read_resource::Response>, Status> {
                let request = request.into_inner();
                match request.type_name.as_str() {
                    "loud" => (0..100).for_each(|_| tracing::error!("{}", "loud ".repeat(10_000))),
                    "panics" => {
                        let panicked = isolate(async { panic!("{}", "as asked") }).await;
                        return panicked.map_err(|error| Status::internal(error.to_string()));
                    }
                    "crashes" => panic!("{}", "as asked"),
                    _ => (),
                }
                let new_state = request.current_state;
                Ok(Response::new(read_resource::Response { new_state, ..Default::default() }))
            }

            async fn apply_resource_change(
                &self,
                request: Request<apply_resource_change::Request>,
            ) -> Result<Response<apply_resource_change::Response>, Status> {
                let progress = String::from_utf8_lossy(&request.get_ref().planned_private).into_owned();
                let (token, mutation) = (self.lifecycle.token(), self.lifecycle.begin_mutation());
                let done = isolate(async move {
                    let _mutation = mutation;
                    let progress = PathBuf::from(progress);
                    record(&progress, "started");
                    tokio::select! {
                        () = token.cancelled() => record(&progress, "cancelled"),
                        () = released(&progress) => record(&progress, "finished"),
                    }
                });
                done.await.map_err(|error| Status::internal(error.to_string()))?;
                Ok(Response::new(Default::default()))
            }
        }
    };
}

unimplemented! {
    get_metadata: get_metadata,
    get_provider_schema: get_provider_schema,
    get_resource_identity_schemas: get_resource_identity_schemas,
    validate_provider_config: validate_provider_config,
    configure_provider: configure_provider,
    validate_resource_config: validate_resource_config,
    upgrade_resource_state: upgrade_resource_state,
    upgrade_resource_identity: upgrade_resource_identity,
    plan_resource_change: plan_resource_change,
    import_resource_state: import_resource_state,
    move_resource_state: move_resource_state,
    validate_data_resource_config: validate_data_resource_config,
    read_data_source: read_data_source,
    validate_ephemeral_resource_config: validate_ephemeral_resource_config,
    open_ephemeral_resource: open_ephemeral_resource,
    renew_ephemeral_resource: renew_ephemeral_resource,
    close_ephemeral_resource: close_ephemeral_resource,
    get_functions: get_functions,
    call_function: call_function,
}

fn record(progress: &std::path::Path, what: &str) {
    fs::write(progress.join(what), "").expect("the test gave a directory");
}

async fn released(progress: &std::path::Path) {
    while !progress.join("release").exists() {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
