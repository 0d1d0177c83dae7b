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

/// Crates that log, and whose names consist of letters only.
const PLAIN_TARGETS: [&str; 18] = [
    "alloy",
    "arc",
    "axolotl",
    "axum",
    "bollard",
    "hickory",
    "hyper",
    "kube",
    "mio",
    "redb",
    "reqwest",
    "revm",
    "rustls",
    "sled",
    "tokio",
    "tower",
    "tungstenite",
    "yamux",
];

/// Format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.to_ascii_lowercase().as_str() {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err("expected `text` or `json`"),
        }
    }
}

/// Returns a filter such as `info,axolotl_node=debug` with the level names of other programs replaced by ours.
///
/// # Errors
/// When a part of the filter is not a directive.
pub fn parse_filter(filter: &str) -> Result<String, FilterError> {
    let directives = filter
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty());
    let filter = directives
        .map(normalised)
        .collect::<Result<Vec<_>, _>>()?
        .join(",");
    EnvFilter::builder().parse(&filter)?;
    Ok(filter)
}

fn normalised(directive: &str) -> Result<String, FilterError> {
    let (target, name) = directive.split_at(directive.rfind('=').map_or(0, |at| at + 1));
    let lower = name.trim().to_ascii_lowercase();
    let severity = match lower.as_str() {
        "warning" | "warnings" => "warn",
        "err" | "fatal" | "crit" | "critical" => "error",
        "information" | "notice" => "info",
        "verbose" => "debug",
        "all" => "trace",
        "none" => "off",
        known @ ("off" | "error" | "warn" | "info" | "debug" | "trace") => known,
        // The library would take a misspelt level for a crate, and log nothing else.
        _ if directive
            .chars()
            .all(|c| c.is_alphabetic() || " .;!'\"".contains(c))
            && !PLAIN_TARGETS.contains(&directive) =>
        {
            return Err(FilterError::Unknown {
                directive: directive.to_owned(),
            });
        }
        _ => name,
    };
    Ok(format!("{target}{severity}"))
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
    /// A part of it is neither a log level nor a crate.
    #[error(
        "{directive:?} is not a log level; expected error, warn, info, debug or trace, or CRATE=LEVEL"
    )]
    Unknown {
        /// The part, as it was given.
        directive: String,
    },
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
    let parsed = EnvFilter::builder().parse(joined(current.quiet, &parse_filter(filter)?))?;
    Ok(current.handle.reload(parsed)?)
}

/// Starts logging to standard error. Directives of `filter` that are invalid are left out.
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
pub fn init_concise(format: LogFormat, quiet: &'static str, filter: &str) {
    start(format, true, quiet, filter);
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
