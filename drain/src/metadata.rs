//! Reads the metadata of any object.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// The value of an annotation.
pub fn annotation<'a>(object: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    object.annotations.as_ref()?.get(key).map(String::as_str)
}
