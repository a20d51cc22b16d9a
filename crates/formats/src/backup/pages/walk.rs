//! Traversal of the trees of a bbolt database, which visits each page once.

use super::meta::{Meta, u64_at};
use super::run::{Content, Run};
use super::{Damage, Number, Source};

/// Maximum depth of a tree with 64-bit page numbers and at least two keys per page.
const DEEPEST: usize = 64;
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
        let (offset, size) = (self.run.offset(self.at + BUCKET_HEAD), self.size - BUCKET_HEAD);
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
                leaves(&run, (None, None), visit)
            }
        }
    }
}

/// State of a traversal, with a bitmap of the visited pages.
pub(super) struct Walk<'a, S> {
    source: &'a S,
    meta: Meta,
    met: Vec<u64>,
}

/// Key range of a page: the inclusive lower bound and the exclusive upper bound.
type Bounds<'b> = (Option<&'b [u8]>, Option<&'b [u8]>);

impl<'a, S: Source> Walk<'a, S> {
    pub(super) fn new(source: &'a S, meta: Meta) -> Self {
        let words = usize::try_from(meta.high.div_ceil(64)).unwrap_or(usize::MAX);
        Self { source, meta, met: vec![0; words] }
    }

    /// Visits every leaf of a tree in the order of the keys.
    pub(super) fn tree(&mut self, root: Number, visit: &mut Visit<'_, S>) -> Result<(), Damage> {
        self.below(root, (None, None), DEEPEST, visit)
    }

    fn below(
        &mut self,
        number: Number,
        bounds: Bounds<'_>,
        depth: usize,
        visit: &mut Visit<'_, S>,
    ) -> Result<(), Damage> {
        let damage = |why| Err(Damage::Page(number, why));
        let Some(depth) = depth.checked_sub(1) else {
            return damage("exceeds the maximum tree depth");
        };
        if number < 2 || self.meta.high <= number {
            return damage("is referenced by a tree, but is outside the range of data pages");
        }
        let run = Run::read(self.source, self.meta, number)?;
        if run.count() == 0 && (run.is_branch() || bounds != (None, None)) {
            return damage("is empty, but is not a root leaf");
        }
        for it in number..=number + run.more {
            self.mark_seen(it)?;
        }
        if !run.is_branch() {
            return leaves(&run, bounds, visit);
        }
        let mut current = child(&run, 0)?;
        inside(&run, &current.0, bounds, None)?;
        for index in 1..=run.count() {
            let next = if index < run.count() { Some(child(&run, index)?) } else { None };
            if let Some((key, _)) = &next {
                inside(&run, key, bounds, Some(&current.0))?;
            }
            let until = next.as_ref().map(|it| it.0.as_slice()).or(bounds.1);
            self.below(current.1, (Some(&current.0), until), depth, visit)?;
            let Some(next) = next else { break };
            current = next;
        }
        Ok(())
    }

    fn mark_seen(&mut self, number: Number) -> Result<(), Damage> {
        let bit = 1 << (number % 64);
        let word = usize::try_from(number / 64).ok().and_then(|it| self.met.get_mut(it));
        match word {
            Some(word) if *word & bit == 0 => {
                *word |= bit;
                Ok(())
            }
            _ => Err(Damage::Page(number, "is referenced twice")),
        }
    }
}

fn child<S: Source>(run: &Run<'_, S>, index: u64) -> Result<(Vec<u8>, Number), Damage> {
    match run.get(index)? {
        (key, Content::Below(number)) => Ok((key, number)),
        (_, Content::Value { .. }) => Err(Damage::Page(run.number, "is not a branch")),
    }
}

fn leaves<S: Source>(
    run: &Run<'_, S>,
    bounds: Bounds<'_>,
    visit: &mut Visit<'_, S>,
) -> Result<(), Damage> {
    let mut before: Option<Vec<u8>> = None;
    for index in 0..run.count() {
        let (key, Content::Value { at, size, is_bucket }) = run.get(index)? else {
            return Err(Damage::Page(run.number, "is not a leaf"));
        };
        inside(run, &key, bounds, before.as_deref())?;
        visit(&Leaf { run, key: &key, at, size, is_bucket })?;
        before = Some(key);
    }
    Ok(())
}

/// Checks that a key is greater than the previous key and within the bounds.
fn inside<S>(
    run: &Run<'_, S>,
    key: &[u8],
    bounds: Bounds<'_>,
    before: Option<&[u8]>,
) -> Result<(), Damage> {
    let is_late = bounds.0.is_none_or(|it| it <= key) && before.is_none_or(|it| it < key);
    if is_late && bounds.1.is_none_or(|it| key < it) {
        return Ok(());
    }
    Err(Damage::Page(run.number, "has keys out of order"))
}
