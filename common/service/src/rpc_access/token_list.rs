//! The format of a token file: a line `NAME SECRET METHODS` for each token. A word that starts with
//! `#` begins a comment.
//!
//! The first token may be a secret alone, which may call everything. No other part is optional, and
//! a name is shorter than any secret. So a line that lost a part by mistake can neither gain
//! methods nor turn its public name into a secret.
//!
//! The lines of admin and read tokens may end after the secret. An admin token's line may name an
//! [`AdminScope`] there.

use std::io;

use super::{AllowedMethods, InvalidMethodList, UnknownMethod};
use crate::bearer::{BearerToken, InvalidBearerToken, MIN_TOKEN_LEN};

/// The most tokens in a file. There is a limit because each request is compared with every token,
/// and each name has two time series.
const MAX_TOKENS: usize = 256;
/// The longest name. It is too short to be taken for a secret.
const MAX_NAME_LEN: usize = MIN_TOKEN_LEN - 1;
/// The name of a secret that stands alone.
const DEFAULT_NAME: &str = "default";

/// What follows the secret in a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenFormat {
    /// The JSON-RPC methods that the token may call.
    Methods,
    /// Nothing, or `*`: a read token.
    Plain,
    /// Nothing, `*`, or an [`AdminScope`].
    Admin,
}

/// The one job to which an admin token is limited. The registry lists the routes of each scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminScope {
    /// Taking backups, and keeping an archive.
    Archive,
    /// Reading the audit trail.
    Audit,
}

impl AdminScope {
    /// Returns the scope's keyword in a token file.
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Archive => "archive",
            Self::Audit => "audit",
        }
    }

    fn of_word(word: &str) -> Option<Self> {
        [Self::Archive, Self::Audit]
            .into_iter()
            .find(|scope| scope.keyword() == word)
    }
}

/// What is wrong with a token file. The messages never quote the file's content.
#[derive(Debug, thiserror::Error)]
pub enum TokenFileFault {
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file has only comments and blank lines.
    #[error("no token in it; expected a secret, or lines of NAME SECRET METHODS")]
    Empty,
    /// A line is invalid.
    #[error("line {line}: {fault}")]
    Line {
        /// The line's number, counted from 1.
        line: usize,
        fault: TokenLineFault,
    },
}

/// Why a line of a token file is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenLineFault {
    /// A part is missing.
    #[error("expected NAME SECRET METHODS, with `*` for all methods")]
    Form,
    /// A line of an admin token lacks a part, or ends with an unknown word.
    #[error("expected NAME SECRET, and then nothing or one of `*`, `archive` and `audit`")]
    AdminForm,
    /// A line of a read token lacks a part, or lists methods.
    #[error(
        "expected NAME SECRET or NAME SECRET *; only JSON-RPC tokens can be limited to methods"
    )]
    PlainForm,
    /// The name is malformed.
    #[error("name: expected up to {MAX_NAME_LEN} ASCII letters, digits, `-`, `_` or `.`")]
    Name,
    /// The secret is malformed.
    #[error("secret: {0}")]
    Secret(InvalidBearerToken),
    /// The methods are malformed.
    #[error("{0}")]
    Methods(InvalidMethodList),
    /// An earlier line has the same secret, so deleting only one of the two would revoke nothing.
    #[error("an earlier line has the same secret")]
    Repeated,
    /// The file is full.
    #[error("more than {MAX_TOKENS} tokens")]
    TooMany,
}

/// A valid line of a token file.
#[derive(Debug)]
pub(super) struct NamedToken {
    pub(super) line_number: usize,
    pub(super) name: String,
    pub(super) secret: BearerToken,
    pub(super) methods: AllowedMethods,
    pub(super) scope: Option<AdminScope>,
}

/// The valid lines of a file, and its first fault.
#[derive(Debug, Default)]
pub(super) struct TokenList {
    pub(super) tokens: Vec<NamedToken>,
    pub(super) first_fault: Option<TokenFileFault>,
}

impl TokenList {
    /// Parses the content that a file has at startup. Unlike [`Self::parse`], it takes a file of
    /// one word as a secret even if the word starts with `#`, as a generated password may.
    pub(super) fn parse_at_start(content: &str, format: TokenFormat) -> Self {
        let Ok(secret) = content.parse::<BearerToken>() else {
            return Self::parse(content, format);
        };

        let token = NamedToken {
            line_number: 1,
            name: DEFAULT_NAME.to_owned(),
            secret,
            methods: AllowedMethods::default(),
            scope: None,
        };
        Self {
            tokens: vec![token],
            first_fault: None,
        }
    }

    pub(super) fn parse(content: &str, format: TokenFormat) -> Self {
        let mut list = Self::default();
        for (line, text) in (1_usize..).zip(content.lines()) {
            // Concatenated files keep their byte order marks.
            let words: Vec<&str> = text
                .trim_start_matches('\u{feff}')
                .split_whitespace()
                .take_while(|word| !word.starts_with('#'))
                .collect();

            if let Err(fault) = list.add_line(line, &words, format) {
                list.first_fault
                    .get_or_insert(TokenFileFault::Line { line, fault });
            }
        }

        if list.tokens.is_empty() {
            list.first_fault.get_or_insert(TokenFileFault::Empty);
        }
        list
    }

    /// Validates the words of a line, and adds its token. A line without words is skipped.
    fn add_line(
        &mut self,
        line: usize,
        words: &[&str],
        format: TokenFormat,
    ) -> Result<(), TokenLineFault> {
        let is_first = self.tokens.is_empty() && self.first_fault.is_none();
        let lists_no_methods = format != TokenFormat::Methods;
        let is_admin = format == TokenFormat::Admin;
        let scope = match words {
            [_, _, word] if is_admin => AdminScope::of_word(word),
            _ => None,
        };

        let (name, secret, methods) = match words {
            [] => return Ok(()),
            [secret] if is_first => (DEFAULT_NAME, *secret, "*".to_owned()),
            [name, secret] | [name, secret, "*"] if lists_no_methods => {
                (*name, *secret, "*".to_owned())
            }
            [name, secret, _] if scope.is_some() => (*name, *secret, "*".to_owned()),
            _ if is_admin => return Err(TokenLineFault::AdminForm),
            _ if lists_no_methods => return Err(TokenLineFault::PlainForm),
            [_] | [_, _] => return Err(TokenLineFault::Form),
            [name, secret, methods @ ..] => (*name, *secret, methods.join(" ")),
        };

        // A name becomes a metric label, so allow only characters that need no escaping there.
        let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.len() > MAX_NAME_LEN || !name.bytes().all(is_name_byte) {
            return Err(TokenLineFault::Name);
        }

        // If the secret was left out, a method takes its place, and anybody could guess that.
        let is_secret_missing = secret
            .trim_end_matches(',')
            .parse::<AllowedMethods>()
            .is_ok();
        if is_secret_missing {
            return Err(TokenLineFault::Form);
        }

        if self.tokens.len() == MAX_TOKENS {
            return Err(TokenLineFault::TooMany);
        }
        if self.tokens.iter().any(|token| token.secret.matches(secret)) {
            return Err(TokenLineFault::Repeated);
        }

        self.tokens.push(NamedToken {
            line_number: line,
            name: name.to_owned(),
            secret: secret
                .parse::<BearerToken>()
                .map_err(TokenLineFault::Secret)?,
            methods: methods
                .parse::<AllowedMethods>()
                .map_err(TokenLineFault::Methods)?,
            scope,
        });
        Ok(())
    }

    /// Returns the entries of all tokens that match no method.
    pub(super) fn unknown_methods(&self, exists: fn(&str) -> bool) -> Vec<UnknownMethod> {
        let unknown_methods_of = |token: &NamedToken| {
            let line = Some(token.line_number);
            token
                .methods
                .unknown(exists)
                .into_iter()
                .map(move |entry| UnknownMethod {
                    line_number: line,
                    ..entry
                })
        };
        self.tokens.iter().flat_map(unknown_methods_of).collect()
    }

    /// Returns the token that a client with this file sends: the first token that may call
    /// everything, or else the first token.
    pub(super) fn outgoing(&self) -> Option<&NamedToken> {
        let is_unlimited = |token: &&NamedToken| token.methods.is_all() && token.scope.is_none();
        self.tokens
            .iter()
            .find(is_unlimited)
            .or(self.tokens.first())
    }
}

#[cfg(test)]
mod tests;
