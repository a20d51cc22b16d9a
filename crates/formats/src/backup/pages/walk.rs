//! Traversal of the trees of a bbolt database, which visits each page once.

use super::meta::{Meta, u64_at};
use super::run::{Content, Run};
use super::{Damage, Number, Source};

/// Maximum depth of a tree with 64-bit page numbers and at least two keys per page.
const MAX_DEPTH: usize = 64;
/// Size of the header in a bucket's value, before any inline page: the root page number and a sequence counter.
const BUCKET_HEAD: u64 = 16;
/// Maximum size of a value that is loaded into memory. By default etcd accepts requests of up to 1.5 MiB (`DefaultMaxRequestBytes`).
const MAX_VALUE: u64 = 32 << 20;

/// Callback for each leaf element.
pub(super) type Visit<'v, S> = dyn FnMut(&Leaf<'_, S>) -> Result<(), Damage> + 'v;

/// A key and its value.
pub(super) struct Leaf<'a, S> {
    run: &'a Run<'a, S>,
    pub(super) key: &'a [u8],
    at: u64,
    size: u64,
    is_bucket: bool,
}

/// Location of a bucket's tree.
pub(super) enum Bucket {
    /// The number of its root page.
    Root(Number),
    /// Inline in the bucket's value: the containing page, the offset in the source, and the size.
    Inside { number: Number, offset: u64, size: u64 },
}

impl<S: Source> Leaf<'_, S> {
    pub(super) fn page(&self) -> Number {
        self.run.number
    }

    /// Reads the value.
    pub(super) fn value(&self) -> Result<Vec<u8>, Damage> {
        if MAX_VALUE < self.size {
            return Err(Damage::Page(
                self.page(),
                "has a value that is larger than any etcd request can be",
            ));
        }
        self.run.bytes(self.at, self.size)
    }

    /// Parses an element of the root tree as a bucket and its name. The root tree contains only buckets, and buckets are not nested.
    pub(super) fn bucket(&self) -> Result<(Vec<u8>, Bucket), Damage> {
        if !self.is_bucket || self.size < BUCKET_HEAD {
            return Err(Damage::Page(self.page(), "has a value where a bucket is expected"));
        }
        let root = u64_at(&self.run.bytes(self.at, 8)?, 0);
        let offset = self.run.offset(self.at + BUCKET_HEAD);
        let size = self.size - BUCKET_HEAD;
        let bucket = match root {
            0 => Bucket::Inside { number: self.page(), offset, size },
            _ if size == 0 => Bucket::Root(root),
            _ => {
                return Err(Damage::Page(
                    self.page(),
                    "has a bucket with both a root page and inline data",
                ));
            }
        };
        Ok((self.key.to_vec(), bucket))
    }

    pub(super) fn is_bucket(&self) -> bool {
        self.is_bucket
    }
}

impl Bucket {
    pub(super) fn walk<S: Source>(
        &self,
        walk: &mut Walk<'_, S>,
        visit: &mut Visit<'_, S>,
    ) -> Result<(), Damage> {
        match *self {
            Self::Root(root) => walk.tree(root, visit),
            Self::Inside { number, offset, size } => {
                let run = Run::inside(walk.source, number, offset, size)?;
                visit_leaves(&run, KeyRange::ALL, visit)
            }
        }
    }
}

/// State of a traversal.
pub(super) struct Walk<'a, S> {
    source: &'a S,
    meta: Meta,
    /// One bit for each page.
    visited: Vec<u64>,
}

/// The keys that a page may contain. `None` means no limit.
#[derive(Clone, Copy, PartialEq, Eq)]
struct KeyRange<'k> {
    /// The inclusive lower bound.
    start: Option<&'k [u8]>,
    /// The exclusive upper bound.
    end: Option<&'k [u8]>,
}

impl KeyRange<'_> {
    /// The range of a root page.
    const ALL: Self = Self { start: None, end: None };

    fn contains(self, key: &[u8]) -> bool {
        self.start.is_none_or(|start| start <= key) && self.end.is_none_or(|end| key < end)
    }
}

/// An element of a branch page.
struct Child {
    /// The lowest key that the child may contain.
    key: Vec<u8>,
    page: Number,
}

impl<'a, S: Source> Walk<'a, S> {
    pub(super) fn new(source: &'a S, meta: Meta) -> Self {
        let words = usize::try_from(meta.high.div_ceil(64)).unwrap_or(usize::MAX);
        Self { source, meta, visited: vec![0; words] }
    }

    /// Visits every leaf of a tree in the order of the keys.
    pub(super) fn tree(&mut self, root: Number, visit: &mut Visit<'_, S>) -> Result<(), Damage> {
        self.subtree(root, KeyRange::ALL, MAX_DEPTH, visit)
    }

    /// Checks a page and all pages below it, and visits their leaves.
    fn subtree(
        &mut self,
        number: Number,
        range: KeyRange<'_>,
        levels_left: usize,
        visit: &mut Visit<'_, S>,
    ) -> Result<(), Damage> {
        let damage = |why| Err(Damage::Page(number, why));
        let Some(levels_below) = levels_left.checked_sub(1) else {
            return damage("exceeds the maximum tree depth");
        };
        if number < 2 || self.meta.high <= number {
            return damage("is referenced by a tree, but is outside the range of data pages");
        }
        let run = Run::read(self.source, self.meta, number)?;
        if run.count() == 0 && (run.is_branch() || range != KeyRange::ALL) {
            return damage("is empty, but is not a root leaf");
        }
        for page in number..=number + run.more {
            self.mark_visited(page)?;
        }
        if !run.is_branch() {
            return visit_leaves(&run, range, visit);
        }
        // The range of each child ends at the key of the next one.
        let mut current = child(&run, 0)?;
        check_order(&run, &current.key, range, None)?;
        for index in 1..run.count() {
            let next = child(&run, index)?;
            check_order(&run, &next.key, range, Some(&current.key))?;
            let child_range = KeyRange { start: Some(&current.key), end: Some(&next.key) };
            self.subtree(current.page, child_range, levels_below, visit)?;
            current = next;
        }
        let last_range = KeyRange { start: Some(&current.key), end: range.end };
        self.subtree(current.page, last_range, levels_below, visit)
    }

    fn mark_visited(&mut self, number: Number) -> Result<(), Damage> {
        let bit = 1 << (number % 64);
        let word = usize::try_from(number / 64).ok().and_then(|index| self.visited.get_mut(index));
        match word {
            Some(word) if *word & bit == 0 => {
                *word |= bit;
                Ok(())
            }
            _ => Err(Damage::Page(number, "is referenced twice")),
        }
    }
}

fn child<S: Source>(run: &Run<'_, S>, index: u64) -> Result<Child, Damage> {
    match run.get(index)? {
        (key, Content::Below(page)) => Ok(Child { key, page }),
        (_, Content::Value { .. }) => Err(Damage::Page(run.number, "is not a branch")),
    }
}

fn visit_leaves<S: Source>(
    run: &Run<'_, S>,
    range: KeyRange<'_>,
    visit: &mut Visit<'_, S>,
) -> Result<(), Damage> {
    let mut previous: Option<Vec<u8>> = None;
    for index in 0..run.count() {
        let (key, Content::Value { at, size, is_bucket }) = run.get(index)? else {
            return Err(Damage::Page(run.number, "is not a leaf"));
        };
        check_order(run, &key, range, previous.as_deref())?;
        visit(&Leaf { run, key: &key, at, size, is_bucket })?;
        previous = Some(key);
    }
    Ok(())
}

/// Checks that a key is greater than the previous key and within the range.
fn check_order<S>(
    run: &Run<'_, S>,
    key: &[u8],
    range: KeyRange<'_>,
    previous: Option<&[u8]>,
) -> Result<(), Damage> {
    if range.contains(key) && previous.is_none_or(|previous| previous < key) {
        return Ok(());
    }
    Err(Damage::Page(run.number, "has keys out of order"))
}
