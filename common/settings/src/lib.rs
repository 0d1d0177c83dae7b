//! The settings layer: what a user configures is what runs, whatever launches it (decision 36).
//!
//! A setting is declared once, as an argument of the command of each role that it applies to. Everything here is derived from
//! those declarations.
//!
//! | module | holds |
//! |---|---|
//! | [`catalogue`] | which settings exist, and of what kind each is |
//! | [`file`] | TOML and env files |
//! | [`sources`] | precedence: a variable outranks a file; flags are clap's |
//! | [`node_env`] | the syntax of `NODE_ENV` |
//! | [`plan`] | what each role of a chain gets from a launcher |
//! | [`finding`] | settings that are unknown or cannot take effect |

pub mod catalogue;
pub mod file;
pub mod finding;
pub mod node_env;
pub mod plan;
pub mod sources;

pub use self::{
    catalogue::{Catalogue, Role},
    file::SettingsFile,
    finding::{Finding, Problem},
    plan::{Launcher, Plan},
    sources::{Source, Sources, Value, Values},
};
