//! The Remoting server of one group. It checks the caller's rights and quotas. Then it gives the
//! request to its handler, or forwards the request to the leader.

mod addressee;
mod caller;
pub mod dispatch;
pub mod forward;
mod local;
mod requests;
mod rights;
pub mod throttle;
