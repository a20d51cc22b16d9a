//! Operations on this host, for both the server and the services. This module uses neither of them.

pub(crate) mod backup;
pub(crate) mod executable;
pub(crate) mod facts;
pub(crate) mod files;
pub(crate) mod local_port;
pub(crate) mod log;
pub(crate) mod pem;
pub(crate) mod pki;
pub(crate) mod state;
pub(crate) mod supervise;
pub(crate) mod system;
pub(crate) mod transfer;
pub(crate) mod units;
