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

/// A line with this field repeats another line, or reports a transient state.
const MINOR: &str = "minor";

/// A format that omits spans and minor lines. An error keeps its spans, which carry the request id.
/// With the filter at `debug` or `trace`, nothing is omitted.
pub(super) struct ConciseLogFormat(pub(super) Format);

impl<S, N> FormatEvent<S, N> for ConciseLogFormat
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
        let needs_full_format = level == Level::ERROR || LevelFilter::current() > LevelFilter::INFO;
        if needs_full_format {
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
