//! Identifies a client behind gateways and followers, and divides a share among such clients.
//!
//! A server knows only the address of a connection. If that is a gateway, a follower or a proxy, it
//! names its own client in `X-Forwarded-For`, and that client may in turn name another. Nothing
//! proves these claims. So a [`ClientPath`] keeps them in order, and each can only subdivide the
//! share of the address before it. A [`ClientUsageTally`] counts what is held at each step of the path.
//!
//! Pure: there is no clock and no I/O.

mod path;
mod tally;

pub use path::{ClientPath, FORWARDED_FOR};
pub use tally::ClientUsageTally;
