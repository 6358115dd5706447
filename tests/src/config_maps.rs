//! The `ConfigMap` objects of the fake Kubernetes API, with the rules of a real one for versions, patches and sizes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

const DATA_MAX_BYTES: usize = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct ConfigMaps {
    version: u64,
    objects: BTreeMap<String, Value>,
    /// The version of each object's last change.
    changed: BTreeMap<String, u64>,
}

fn failure(status: u16, message: &str) -> (u16, Value) {
    (
        status,
        json!({"kind": "Status", "message": message, "code": status}),
    )
}

impl ConfigMaps {
    /// The version of an object's last change, if that is after `since`, and the event of a watch for it.
    pub(crate) fn event(&self, name: &str, since: u64) -> Option<(u64, Value)> {
        let version = *self.changed.get(name).filter(|version| **version > since)?;
        let event = match self.objects.get(name) {
            Some(object) => json!({"type": "MODIFIED", "object": object}),
            None => json!({"type": "DELETED", "object": {"metadata": {"name": name}}}),
        };
        Some((version, event))
    }

    pub(crate) fn list(&self, name: &str) -> Value {
        let items = Vec::from_iter(self.objects.get(name));
        json!({"metadata": {"resourceVersion": self.version.to_string()}, "items": items})
    }

    pub(crate) fn clear(&mut self) {
        self.version += 1;
        self.objects.clear();
        self.changed
            .values_mut()
            .for_each(|version| *version = self.version);
    }

    /// Answers a write with a status and a body. A `POST` has its name in the body.
    pub(crate) fn write(&mut self, method: &str, name: &str, body: Value) -> (u16, Value) {
        let name = body["metadata"]["name"].as_str().unwrap_or(name).to_owned();
        let version = |object: &Value| object["metadata"]["resourceVersion"].clone();
        let mut object = match (method, self.objects.get(&name)) {
            ("POST", None) => body,
            ("PUT", Some(known)) if version(known) == version(&body) => body,
            ("PATCH", Some(known)) => match patched(known.clone(), &body) {
                Some(object) => object,
                None => return failure(422, "the server rejected our request"),
            },
            (_, Some(_)) => return failure(409, "the object has been modified"),
            (_, None) => return failure(404, "not found"),
        };
        let entries = object["data"].as_object().into_iter().flatten();
        if entries
            .filter_map(|(_, text)| text.as_str())
            .map(str::len)
            .sum::<usize>()
            > DATA_MAX_BYTES
        {
            return failure(422, "Too long: may not be more than 1048576 bytes");
        }
        self.version += 1;
        object["metadata"]["resourceVersion"] = self.version.to_string().into();
        self.changed.insert(name.clone(), self.version);
        self.objects.insert(name, object.clone());
        (200, object)
    }
}

/// Applies a JSON patch whose paths are entries of `data`. The API omits an empty `data`, so nothing can be added there.
fn patched(mut object: Value, operations: &Value) -> Option<Value> {
    let data = object["data"].as_object_mut().filter(|data| !data.is_empty())?;
    for operation in operations.as_array()? {
        let key = operation["path"].as_str()?.strip_prefix("/data/")?;
        match operation["op"].as_str()? {
            "add" | "replace" => drop(data.insert(key.to_owned(), operation["value"].clone())),
            "remove" => drop(data.remove(key)?),
            "test" if data.get(key) == Some(&operation["value"]) => {}
            _ => return None,
        }
    }
    Some(object)
}
