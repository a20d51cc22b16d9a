//! Schemas: the attributes of a block, with their types and rules.

mod check;
mod proto;
mod rules;
#[cfg(test)]
mod tests;
mod verify;

use std::collections::BTreeMap;

pub use check::{Check, at_least, between, length, not_empty, one_of, text};
pub use rules::{
    Change, DEFAULT_ALTERNATIVE, Follows, Presence, Rules, TimeoutDefaults, computed, optional,
    required, timeouts,
};
pub use verify::Flaw;

use super::types::Type;

/// The schema of a resource, data source, ephemeral resource, identity or provider block.
#[derive(Clone, Debug)]
pub struct Schema {
    /// The schema version. It starts at 0 and increases with each change that requires upgrading stored objects.
    pub version: i64,
    /// The description, in Markdown.
    pub description: String,
    /// The attributes, in declaration order.
    pub attributes: Vec<Attribute>,
    /// The object type, cached because every message of every call needs it.
    ty: Type,
}

/// An attribute with its name, shape and rules.
#[derive(Clone, Debug)]
pub struct Attribute {
    /// The name as written in HCL.
    pub name: &'static str,
    /// The description, in Markdown.
    pub description: String,
    /// The type of the value, or the nested attributes.
    pub shape: Shape,
    /// The rules, such as presence, default and the effect of a change.
    pub rules: Rules,
}

/// The structure of an attribute's value.
#[derive(Clone, Debug)]
pub enum Shape {
    /// Values of one type.
    Plain(Type),
    /// Objects whose attributes have rules of their own.
    Nested(Nesting, Vec<Attribute>),
}

/// The way in which a nested attribute holds its objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Nesting {
    /// A single object.
    Single,
    /// An ordered list of objects.
    List,
    /// An unordered set of distinct objects, which therefore have no address.
    Set,
    /// A map of objects by key.
    Map,
}

impl Schema {
    /// Creates a schema with these attributes.
    pub fn new(version: i64, description: String, attributes: Vec<Attribute>) -> Self {
        let ty = object(&attributes);
        Self { version, description, attributes, ty }
    }

    /// Returns the type of the object that this schema describes.
    pub fn ty(&self) -> &Type {
        &self.ty
    }

    /// Returns the attribute with this name.
    pub fn attribute(&self, name: &str) -> Option<&Attribute> {
        self.attributes.iter().find(|it| it.name == name)
    }
}

impl Attribute {
    /// Creates an attribute as declared in [`model!`](crate::model). `docs`, the lines of its doc comment, become the description.
    pub fn new(name: &'static str, docs: &[&str], shape: Shape, rules: Rules) -> Self {
        // `stringify!` keeps the `r#` prefix of a raw identifier.
        let name = name.strip_prefix("r#").unwrap_or(name);
        let shape = if rules.is_configurable() { shape } else { shape.computed() };
        Self { name, description: paragraph(docs), shape, rules }
    }

    /// Returns the type of the attribute's value.
    pub fn ty(&self) -> Type {
        self.shape.ty()
    }

    /// Returns the nesting mode and the nested attributes, or `None` for a plain attribute.
    pub fn nested(&self) -> Option<(Nesting, &[Self])> {
        match &self.shape {
            Shape::Plain(_) => None,
            Shape::Nested(nesting, attributes) => Some((*nesting, attributes)),
        }
    }
}

impl Shape {
    /// Returns the type of a value of this shape.
    pub fn ty(&self) -> Type {
        match self {
            Self::Plain(ty) => ty.clone(),
            Self::Nested(Nesting::Single, attributes) => object(attributes),
            Self::Nested(Nesting::List, attributes) => Type::List(Box::new(object(attributes))),
            Self::Nested(Nesting::Set, attributes) => Type::Set(Box::new(object(attributes))),
            Self::Nested(Nesting::Map, attributes) => Type::Map(Box::new(object(attributes))),
        }
    }

    /// Marks all nested attributes as computed. This lets one model serve both as a `computed()` output of one resource and as a
    /// `required()` input of another.
    fn computed(self) -> Self {
        let inside = |it: Attribute| {
            let sensitive = it.rules.sensitive;
            Attribute { rules: Rules { sensitive, ..computed() }, shape: it.shape.computed(), ..it }
        };
        match self {
            // Set elements have no address, so only the set as a whole is computed.
            Self::Plain(_) | Self::Nested(Nesting::Set, _) => self,
            Self::Nested(nesting, attributes) => {
                Self::Nested(nesting, attributes.into_iter().map(inside).collect())
            }
        }
    }
}

fn object(attributes: &[Attribute]) -> Type {
    let entries = attributes.iter().map(|it| (it.name.to_owned(), it.ty()));
    Type::Object(entries.collect::<BTreeMap<_, _>>())
}

/// Joins the lines of a doc comment, each without the space that follows the slashes.
pub fn paragraph(docs: &[&str]) -> String {
    let lines = docs.iter().map(|it| it.strip_prefix(' ').unwrap_or(it));
    lines.collect::<Vec<_>>().join("\n")
}
