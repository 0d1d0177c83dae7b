//! Plain data: settings, stored records, reasons, events and effects.

pub mod backup;
pub mod call;
pub mod disks;
pub mod effect;
pub mod instance;
pub mod kept;
pub mod ledger;
pub mod maintenance;
pub mod milestone;
pub mod node;
pub mod observers;
pub mod occurrence;
pub mod owner_refusal;
pub mod plan;
pub mod rate;
pub mod reason;
pub mod refusal;
pub mod remedy;
pub mod replicas;
pub mod rights;
pub mod rules;
pub mod settings;
pub mod stored;
pub mod text;
pub mod timings;
pub mod upgrade;
