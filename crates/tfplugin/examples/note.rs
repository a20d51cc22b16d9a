//! A provider with one resource, `example_note`, which is kept in the state alone.
//!
//! `cargo build -p tfplugin --example note` builds it; Terraform looks for the binary as `terraform-provider-example`.

use std::process::ExitCode;

use tfplugin::api::{
    Applied, Context, Created, Deleted, Object, Provider, Read, Registry, Resource, Wanted,
};
use tfplugin::diagnostics::Diagnostics;
use tfplugin::model::Nothing;
use tfplugin::serve::{About, run};
use tfplugin::service::Service;
use tfplugin::value::Value;

const ABOUT: About = About {
    address: "example.com/example/example",
    name: "example",
    version: env!("CARGO_PKG_VERSION"),
    crates: &["note"],
};

fn main() -> ExitCode {
    run(&ABOUT, |lifecycle| Service::new(Registry::new(Example).resource(Note), lifecycle))
}

struct Example;

impl Provider for Example {
    type Config = Nothing;
    type Client = ();

    async fn configure(&self, Nothing: Nothing, _: &Context) -> Result<(), Diagnostics> {
        Ok(())
    }
}

tfplugin::model! {
    /// A note.
    pub struct NoteModel {
        /// What it reports.
        text: Value<String> = required(),
        /// Its length in bytes.
        length: Value<i64> = computed().changes_with(&["text"]),
    }
}

struct Note;

/// The state after a write: the plan, with its unknown values filled in.
fn written(mut state: NoteModel) -> Applied<Note> {
    let length = state.text.known().map_or(0, String::len);
    state.length = i64::try_from(length).unwrap_or(i64::MAX).into();
    Applied { state, private: (), diags: Diagnostics::new() }
}

impl Resource for Note {
    const NAME: &'static str = "example_note";
    type Provider = Example;
    type Model = NoteModel;
    type Identity = Nothing;
    type Private = ();

    async fn create(&self, (): &(), wanted: Wanted<Self>, _: &Context) -> Created<Self> {
        Created::Made(written(wanted.planned))
    }

    async fn read(&self, (): &(), note: Object<Self>, _: &Context) -> Read<Self> {
        Read::Present(Applied { state: note.state, private: (), diags: Diagnostics::new() })
    }

    async fn update(
        &self,
        (): &(),
        _: Object<Self>,
        wanted: Wanted<Self>,
        _: &Context,
    ) -> Applied<Self> {
        written(wanted.planned)
    }

    async fn delete(&self, (): &(), _: Object<Self>, _: &Context) -> Deleted<Self> {
        Deleted::Gone(Diagnostics::new())
    }
}
