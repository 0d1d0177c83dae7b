//! The text format of a log that people follow live.

use std::fmt;

use tracing::{Event, Level, Subscriber, level_filters::LevelFilter};
use tracing_subscriber::{
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{Format, Writer},
        time::{FormatTime, SystemTime},
    },
    registry::LookupSpan,
};

/// A line with this field repeats another one, or reports a passing state.
const MINOR: &str = "minor";

/// Leaves out spans and minor lines. An error keeps its spans, for the request id, and `debug` shows everything.
pub(super) struct Concise(pub(super) Format);

impl<S, N> FormatEvent<S, N> for Concise
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let level = *event.metadata().level();
        if level == Level::ERROR || LevelFilter::current() > LevelFilter::INFO {
            return self.0.format_event(context, writer, event);
        }
        if event.metadata().fields().field(MINOR).is_some() {
            return Ok(());
        }
        SystemTime.format_time(&mut writer)?;
        write!(writer, " {level:>5} ")?;
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}
