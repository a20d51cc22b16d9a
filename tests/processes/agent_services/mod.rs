//! Services under the agent's own supervisor, as the provider starts and stops them.

mod host;
mod lifecycle;
mod starts;
mod units;
mod watchdog;
