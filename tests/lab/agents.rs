//! The agent binaries for lab hosts.

use host::Binaries;

/// Returns the agents that `scripts/stage lab` builds, from `HA_AGENT_DIRECTORY`.
pub(crate) fn agent_binaries() -> Binaries {
    Binaries::find().expect("`make lab` builds the agent and sets HA_AGENT_DIRECTORY")
}
