//! A lazy attribute path, converted to a `Path` only when an error is reported.

use crate::path::Path;

/// The path from the root to the current value, kept on the stack during a traversal.
#[derive(Clone, Copy, Debug)]
pub enum Trail<'a> {
    /// The block itself.
    Root,
    /// An attribute of an object.
    Attribute(&'a Trail<'a>, &'a str),
    /// An element of a map.
    Key(&'a Trail<'a>, &'a str),
    /// An element of a list.
    Index(&'a Trail<'a>, usize),
}

impl Trail<'_> {
    /// Builds the path. A set element has no address, so it gets the path of its set.
    pub fn path(&self) -> Path {
        match self {
            Self::Root => Path::default(),
            Self::Attribute(parent, name) => parent.path().attribute(name),
            Self::Key(parent, key) => parent.path().key(key),
            Self::Index(parent, index) => parent.path().index(*index),
        }
    }
}
