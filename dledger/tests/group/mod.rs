//! A group message by message: orders of events that real threads and the simulator rarely meet, and mistakes that other
//! replicated logs have made.

mod bounds;
mod caches;
mod damage;
mod disks;
mod elections;
mod levels;
mod replayed;
mod rig;
mod rounds;
mod salvaged;
mod snapshots;
mod start_reads;
mod starts;
mod stateless;
