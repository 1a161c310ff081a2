//! Which objects a list or watch selects: a scope, which is a range of keys, and selectors that filter it.

use std::fmt;
use std::sync::Arc;

use drydock_storage::{Key, KeyRange};

use super::object::{CachedObject, IndexKey, IndexKeyKind};

/// The part of a resource that a request covers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Scope {
    /// All objects.
    All,
    /// The objects of a namespace.
    Namespace(String),
    /// One object; the namespace is empty for cluster-scoped resources.
    Name {
        /// Its namespace, or empty.
        namespace: String,
        name: String,
    },
}

/// A label or field selector.
pub trait Predicate: fmt::Display + Send + Sync {
    /// Whether the selector matches an object. `lookup` returns the value of the object's label or field with a given name.
    fn matches<'a>(&self, lookup: &dyn Fn(&str) -> Option<&'a str>) -> bool;
    /// The selector's equality requirements, as pairs of name and value.
    fn equalities(&self) -> Vec<(String, String)>;
    /// Whether the selector has no requirements, and so matches every object.
    fn is_empty(&self) -> bool;
}

/// A scope with selectors. Cloning is cheap.
#[derive(Clone)]
pub struct Selection {
    inner: Arc<Inner>,
}

struct Inner {
    /// A prefix that all keys of the scope share. The keys in continue tokens omit it.
    prefix: String,
    /// The keys that may match: the scope, narrowed by field selectors on name and namespace.
    range: KeyRange,
    scope: Scope,
    labels: Option<Box<dyn Predicate>>,
    fields: Option<Box<dyn Predicate>>,
    equalities: Vec<IndexKey>,
    /// The `metadata.name` that the field selector requires, if the scope spans all namespaces.
    name: Option<String>,
    identity: String,
}

impl Selection {
    /// The objects of `group` and `resource` within `scope` that both selectors match.
    pub fn new(
        group: &str,
        resource: &str,
        scope: Scope,
        labels: Option<Box<dyn Predicate>>,
        fields: Option<Box<dyn Predicate>>,
    ) -> Self {
        let labels = labels.filter(|labels| !labels.is_empty());
        let fields = fields.filter(|fields| !fields.is_empty());
        let prefix = match &scope {
            Scope::All | Scope::Name { .. } => format!("{group}/{resource}/"),
            Scope::Namespace(namespace) => format!("{group}/{resource}/{namespace}/"),
        };
        let label_equalities = labels.iter().flat_map(|labels| labels.equalities());
        let field_equalities = fields.iter().flat_map(|fields| fields.equalities());
        let label_equalities =
            label_equalities.map(|(name, value)| IndexKey::new(IndexKeyKind::Label, &name, &value));
        let (key_fields, field_equalities): (Vec<_>, Vec<_>) =
            field_equalities.partition(|(name, _)| name == "metadata.name" || name == "metadata.namespace");
        let field_equalities = field_equalities
            .iter()
            .map(|(name, value)| IndexKey::new(IndexKeyKind::Field, name, value));
        let equalities = label_equalities.chain(field_equalities).collect();
        let (scope, name) = narrow(scope, &key_fields);
        let range = range(group, resource, &scope);
        let text = |selector: &Option<Box<dyn Predicate>>| selector.as_ref().map(ToString::to_string);
        let identity = format!("{range:?} {:?} {:?}", text(&labels), text(&fields));
        Self {
            inner: Arc::new(Inner {
                prefix,
                range,
                scope,
                labels,
                fields,
                equalities,
                name,
                identity,
            }),
        }
    }

    /// Whether the object is within the scope and matched by both selectors.
    pub fn matches(&self, object: &CachedObject) -> bool {
        self.inner.range.contains(object.key().as_str()) && self.selects(object)
    }

    /// Whether an object under this key may match, judged by the key alone.
    pub(crate) fn may_match(&self, key: &Key) -> bool {
        self.inner.range.contains(key.as_str()) && self.name().is_none_or(|name| name == key.name())
    }

    /// Whether both selectors match the object. Does not check that the object is within the scope.
    pub(crate) fn selects(&self, object: &CachedObject) -> bool {
        let labels = self.inner.labels.as_ref();
        let fields = self.inner.fields.as_ref();
        labels.is_none_or(|labels| labels.matches(&|name: &str| object.label(name)))
            && fields.is_none_or(|fields| fields.matches(&|name: &str| object.field(name)))
    }

    /// Whether there is a label or field selector.
    pub fn has_selectors(&self) -> bool {
        self.inner.labels.is_some() || self.inner.fields.is_some()
    }

    /// A prefix that all keys of the request's scope share. The keys in continue tokens omit it.
    pub fn prefix(&self) -> &str {
        &self.inner.prefix
    }

    /// The keys that may match.
    pub fn range(&self) -> &KeyRange {
        &self.inner.range
    }

    pub(crate) fn scope(&self) -> &Scope {
        &self.inner.scope
    }

    /// The selectors' equality requirements, as keys for the cache's index. Omits those on `metadata.name` and
    /// `metadata.namespace`.
    pub(crate) fn equalities(&self) -> &[IndexKey] {
        &self.inner.equalities
    }

    /// The `metadata.name` that the field selector requires, if the scope spans all namespaces.
    pub(crate) fn name(&self) -> Option<&str> {
        self.inner.name.as_deref()
    }

    /// A string that is equal for selections with the same key range and the same selector texts.
    pub(crate) fn identity(&self) -> &str {
        &self.inner.identity
    }
}

impl fmt::Debug for Selection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Selection").field(&self.inner.identity).finish()
    }
}

/// Narrows the scope by a field selector's `metadata.namespace` and `metadata.name`. If the scope still spans all namespaces,
/// also returns the required name, if any.
///
/// A requirement that contradicts the scope is ignored here. That is harmless, because the whole selector is still evaluated for
/// each object.
fn narrow(mut scope: Scope, key_fields: &[(String, String)]) -> (Scope, Option<String>) {
    let value = |field: &str| {
        let mut found = key_fields.iter().filter(|(name, _)| name == field);
        found.next().map(|(_, value)| value.clone())
    };
    if let (Scope::All, Some(namespace)) = (&scope, value("metadata.namespace")) {
        scope = Scope::Namespace(namespace);
    }
    match (scope, value("metadata.name")) {
        (Scope::Namespace(namespace), Some(name)) => (Scope::Name { namespace, name }, None),
        (Scope::All, name) => (Scope::All, name),
        (scope, _) => (scope, None),
    }
}

fn range(group: &str, resource: &str, scope: &Scope) -> KeyRange {
    match scope {
        Scope::All => KeyRange::resource(group, resource),
        Scope::Namespace(namespace) => KeyRange::namespace(group, resource, namespace),
        Scope::Name { namespace, name } => {
            let start = format!("{group}/{resource}/{namespace}/{name}");
            let end = format!("{start}\0");
            KeyRange { start, end }
        }
    }
}
