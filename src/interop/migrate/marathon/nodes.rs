//! [`NodeSource`], the interface to a tree of znodes, and an implementation in memory.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::error::SourceError;

/// The result of reading from a tree.
pub type NodeFuture<'a, T> = BoxFuture<'a, Result<T, SourceError>>;

/// A tree of znodes, each with data and named children.
pub trait NodeSource: Send + Sync {
    /// Names of a znode's children, in any order; none if the znode does not exist.
    fn children<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Vec<String>>>;

    /// A znode's data; none if the znode does not exist.
    fn data<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Bytes>>;
}

/// A tree held in memory.
#[derive(Debug, Clone, Default)]
pub struct MemoryTree {
    nodes: BTreeMap<String, Bytes>,
    children: BTreeMap<String, BTreeSet<String>>,
}

impl MemoryTree {
    /// Adds a znode and its missing ancestors.
    pub fn put(&mut self, path: &str, data: impl Into<Bytes>) {
        self.nodes.insert(path.to_owned(), data.into());
        let mut path = path;
        while let Some((parent, name)) = path.rsplit_once('/').filter(|(_, name)| !name.is_empty())
        {
            let known = self.children.entry(parent.to_owned()).or_default();
            if !known.insert(name.to_owned()) {
                break;
            }
            if !parent.is_empty() {
                self.nodes.entry(parent.to_owned()).or_default();
            }
            path = parent;
        }
    }

    /// Number of znodes.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Whether the tree is empty.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }
}

impl NodeSource for MemoryTree {
    fn children<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Vec<String>>> {
        let path = path.trim_end_matches('/');
        let known = self.children.get(path);
        let none = || self.nodes.contains_key(path).then(Vec::new);
        let names = known.map(|names| names.iter().cloned().collect()).or_else(none);
        async move { Ok(names) }.boxed()
    }

    fn data<'a>(&'a self, path: &'a str) -> NodeFuture<'a, Option<Bytes>> {
        let data = self.nodes.get(path).cloned();
        async move { Ok(data) }.boxed()
    }
}
