//! etcd clusters on real hosts, through real engines: what no local host can show, for it has no systemd, no other
//! machine, and no network that breaks. Most scenarios have a client that writes all the time.

mod certificates;
pub(crate) mod client;
mod during;

mod fault_injection;
mod guide;
mod interrupted;
mod life;
mod restores;
mod secrets;
mod suffering;
mod upgrade;
