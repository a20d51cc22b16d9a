//! Sequences of rotations, restores and recoveries that locked the operator out, or left access that should have ended.

mod access;
mod ca_rotation;
mod recovery;
