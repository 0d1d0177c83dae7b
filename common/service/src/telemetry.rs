//! Log output.

mod concise;
#[cfg(test)]
mod tests;

use std::{
    io::IsTerminal,
    str::FromStr,
    sync::OnceLock,
    time::{Duration, Instant},
};

use tracing_subscriber::{EnvFilter, Registry, filter::ParseError, fmt, prelude::*, reload};

/// Interval at which a repeated warning is logged: often enough to see that the problem persists, too seldom to fill
/// a disk.
const REPEAT_INTERVAL: Duration = Duration::from_secs(10);

/// Directives for libraries that log whole requests: those to Docker hold the tokens of nodes. `error` is what counts for
/// everything where a filter says nothing.
const SECRETIVE: &str = "error,bollard=info";

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

impl LogFormat {
    /// Returns the name that settings use.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("expected `text` or `json`"),
        }
    }
}

/// Checks a filter such as `info,axolotl_node=debug`.
///
/// # Errors
/// When a part of the filter is not a directive.
pub fn check_filter(filter: &str) -> Result<(), ParseError> {
    EnvFilter::builder().parse(filter).map(drop)
}

/// The filter in use.
struct Filter {
    handle: reload::Handle<EnvFilter, Registry>,
    /// Directives that come before those of people.
    quiet: &'static str,
}

/// Set once the process logs.
static FILTER: OnceLock<Filter> = OnceLock::new();

/// Why a filter is not used.
#[derive(Debug, thiserror::Error)]
pub enum FilterError {
    /// A part of it is not a directive.
    #[error("{0}; expected a level such as debug, or info,axolotl_engine=debug")]
    Directive(#[from] ParseError),
    /// The process writes no log.
    #[error("this process writes no log")]
    NoLog,
    /// The log has ended.
    #[error(transparent)]
    Ended(#[from] reload::Error),
}

/// Returns all directives; of two for the same target, the later one counts.
fn joined(quiet: &str, filter: &str) -> String {
    [SECRETIVE, quiet, filter].join(",")
}

/// Replaces the filter of [`init`].
///
/// # Errors
/// When the filter is not valid; the old one stays.
pub fn set_filter(filter: &str) -> Result<(), FilterError> {
    let current = FILTER.get().ok_or(FilterError::NoLog)?;
    let parsed = EnvFilter::builder().parse(joined(current.quiet, filter))?;
    Ok(current.handle.reload(parsed)?)
}

/// Starts logging to standard error. Directives of `filter` that [`check_filter`] refuses are left out.
/// `quiet` has directives for libraries that log too much; a filter that names them wins.
///
/// A line that cannot be written is lost: a server outlives the terminal, pipe or disk that took its
/// log. (The library would complain on the same broken stream, and panic over that.)
///
/// A panic anywhere is logged and ends the process: a server that lost one of its tasks must not continue as if all
/// of them were running.
pub fn init(format: LogFormat, quiet: &'static str, filter: &str) {
    start(format, false, quiet, filter);
}

/// As [`init`]. At the default level, text has no spans, and no lines with the field `minor`; JSON has both.
pub fn init_concise(format: LogFormat, filter: &str) {
    start(format, true, "", filter);
}

fn start(format: LogFormat, is_concise: bool, quiet: &'static str, filter: &str) {
    let (filter, handle) = reload::Layer::new(EnvFilter::new(joined(quiet, filter)));
    // A second log would fail below.
    let _ = FILTER.set(Filter { handle, quiet });
    let registry = tracing_subscriber::registry().with(filter);
    let layer = fmt::layer()
        .with_writer(std::io::stderr)
        .log_internal_errors(false);
    let (text, colours) = (
        fmt::format().with_target(false),
        std::io::stderr().is_terminal(),
    );
    match format {
        LogFormat::Text if is_concise => registry
            .with(
                layer
                    .with_ansi(colours)
                    .event_format(concise::Concise(text)),
            )
            .init(),
        LogFormat::Text => registry
            .with(layer.with_ansi(colours).event_format(text))
            .init(),
        LogFormat::Json => registry.with(layer.json().flatten_event(true)).init(),
    }
    crate::panics::install_hook();
}

/// Rate limit for a repeated warning.
#[derive(Debug, Default)]
pub struct LogThrottle {
    last: Option<Instant>,
}

impl LogThrottle {
    /// Calls `log`, unless the last call was less than ten seconds ago.
    pub fn log(&mut self, log: impl FnOnce()) {
        if self
            .last
            .is_none_or(|last| last.elapsed() >= REPEAT_INTERVAL)
        {
            self.last = Some(Instant::now());
            log();
        }
    }
}
