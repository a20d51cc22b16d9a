//! The tracing layer that turns events and their spans into log lines.
#![expect(clippy::disallowed_methods, reason = "a log line has the time")]

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;
use tracing_subscriber::registry::{LookupSpan, Scope};

use super::apply_log::ApplyLog;
use super::filter::Filter;
use super::line::Line;
use super::queue::Queue;

/// A tracing layer that writes lines in hclog's format and copies the events of an apply to the apply log.
pub(super) struct Hclog {
    pub(super) filter: Filter,
    pub(super) name: String,
    pub(super) queue: Arc<Queue>,
    pub(super) apply_log: Option<Arc<ApplyLog>>,
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Hclog {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        if self.wants(metadata) { Interest::always() } else { Interest::never() }
    }

    fn enabled(&self, metadata: &Metadata<'_>, _: Context<'_, S>) -> bool {
        self.wants(metadata)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        let of_applies = self.apply_log.as_ref().map_or(LevelFilter::OFF, |_| LevelFilter::INFO);
        // The greater filter is the more verbose one.
        Some(self.filter.level.max(of_applies))
    }

    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        span.extensions_mut().insert(fields);
    }

    fn on_record(&self, id: &Id, values: &Record<'_>, context: Context<'_, S>) {
        let Some(span) = context.span(id) else { return };
        if let Some(fields) = span.extensions_mut().get_mut::<Fields>() {
            values.record(fields);
        }
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        let metadata = event.metadata();
        // Merge fields from the outermost span to the event, so that the innermost value of each name wins.
        let mut fields = Fields::default();
        for span in context.event_scope(event).into_iter().flat_map(Scope::from_root) {
            if let Some(outer) = span.extensions().get::<Fields>() {
                fields.free.extend(outer.free.iter().map(|(name, it)| (name.clone(), it.clone())));
            }
        }
        event.record(&mut fields);
        let line = Line {
            at: SystemTime::now(),
            level: *metadata.level(),
            module: self.module(metadata.target()),
            caller: metadata
                .file()
                .zip(metadata.line())
                .map(|(file, line)| format!("{file}:{line}")),
            message: fields.message,
            fields: fields.free,
        };
        if let Some(log) = &self.apply_log
            && ApplyLog::wants(self.filter, metadata)
        {
            log.push(&line);
        }
        if self.filter.wants(metadata) {
            self.queue.push(&line.render());
        }
    }
}

impl Hclog {
    fn wants(&self, metadata: &Metadata<'_>) -> bool {
        self.filter.wants(metadata)
            || (self.apply_log.is_some() && ApplyLog::wants(self.filter, metadata))
    }

    /// Returns the `@module` value for a target: `ha.engine` for a module of the provider's own crate, and `ha.tfplugin.serve` for a
    /// module of one of its libraries. Other crates get no prefix.
    fn module(&self, target: &str) -> String {
        let own = self.filter.crates.first().and_then(|it| target.strip_prefix(it));
        let path = match own {
            _ if !self.filter.is_ours(target) => target.to_owned(),
            Some(path) if path.is_empty() || path.starts_with("::") => {
                format!("{}{path}", self.name)
            }
            _ => format!("{}::{target}", self.name),
        };
        path.replace("::", ".")
    }
}

/// The message and the other fields of an event or a span.
#[derive(Debug, Default)]
struct Fields {
    message: String,
    free: Map<String, Value>,
}

impl Fields {
    fn set(&mut self, field: &Field, value: impl Into<Value>) {
        self.free.insert(field.name().to_owned(), value.into());
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = format!("{value:?}");
        match field.name() {
            "message" => self.message = text,
            _ => self.set(field, text),
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "message" => value.clone_into(&mut self.message),
            _ => self.set(field, value),
        }
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.set(field, value.to_string());
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.set(field, value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.set(field, value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.set(field, value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.set(field, value);
    }
}

#[cfg(test)]
mod tests {
    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    fn logged(level: LevelFilter, work: impl FnOnce()) -> Vec<Value> {
        let queue = Arc::new(Queue::default());
        let filter = Filter { level, crates: &["terraform_provider_ha"] };
        let (name, written) = ("ha".to_owned(), Arc::clone(&queue));
        let layer = Hclog { filter, name, queue: written, apply_log: None };
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), work);
        let text = queue.unwritten();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn prefers_nearest_span_field() {
        let lines = logged(LevelFilter::INFO, || {
            let call =
                tracing::error_span!("call", tf_rpc = "Read", n = 1, late = tracing::field::Empty);
            let _call = call.enter();
            call.record("late", true);
            let _inner = tracing::error_span!("inner", n = 2).entered();
            tracing::info!(m = 1.5, "hello {}", "there");
            tracing::debug!("not this");
        });
        assert_eq!(lines.len(), 1);
        let line = &lines[0];
        assert_eq!(line["@message"], "hello there");
        assert_eq!(line["@level"], "info");
        assert_eq!(line["@module"], "ha.tfplugin.log.layer.tests");
        assert_eq!(line["tf_rpc"], "Read");
        assert_eq!(line["n"], 2);
        assert_eq!(line["m"], 1.5);
        assert_eq!(line["late"], true);
    }

    #[test]
    fn names_modules_after_provider() {
        let lines = logged(LevelFilter::TRACE, || {
            tracing::info!(target: "terraform_provider_ha::engine::fleet", "");
            tracing::info!(target: "terraform_provider_ha", "");
            tracing::warn!(target: "h2::codec", "");
        });
        let modules: Vec<_> = lines.iter().map(|it| it["@module"].as_str().unwrap()).collect();
        assert_eq!(modules, ["ha.engine.fleet", "ha", "h2.codec"]);
    }

    #[test]
    fn prints_message_as_string() {
        let lines = logged(LevelFilter::TRACE, || {
            tracing::trace!(message = 5);
            tracing::trace!(other = "x");
        });
        assert_eq!(lines[0]["@message"], "");
        assert_eq!(lines[1]["@message"], "");
    }
}
