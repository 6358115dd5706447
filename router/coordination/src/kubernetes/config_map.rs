//! Reads and changes one `ConfigMap`. Every request names it, so a Role can limit the routers to this object.

use std::sync::Arc;
use std::time::Duration;

use hyper::StatusCode;
use serde_json::{Value, json};
use service::http::Lines;

use super::api::Api;
use crate::http::{Answer, Question};
use crate::store::StoreError;

#[derive(Debug)]
pub(super) struct ConfigMap {
    api: Arc<Api>,
    /// The path of the namespace's `ConfigMap` objects.
    all: String,
    name: String,
}

/// A `ConfigMap` as the API sent it. A write keeps its labels and annotations, which belong to Helm.
#[derive(Debug, Clone)]
pub(super) struct Object(Value);

impl Object {
    /// The object in an event of a watch, if the event has a new or changed one.
    pub(super) fn in_event(line: &[u8]) -> Option<Self> {
        let mut event: Value = serde_json::from_slice(line).ok()?;
        let is_stored = matches!(event["type"].as_str(), Some("ADDED" | "MODIFIED"));
        let object = Self(event.get_mut("object")?.take());
        (is_stored && !object.version().is_empty()).then_some(object)
    }

    /// The resource version. It is empty if the object does not exist.
    pub(super) fn version(&self) -> &str {
        self.0["metadata"]["resourceVersion"].as_str().unwrap_or_default()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&str, &str)> {
        let data = self.0["data"].as_object().into_iter().flatten();
        data.filter_map(|(key, value)| Some((key.as_str(), value.as_str()?)))
    }

    pub(super) fn get(&self, key: &str) -> Option<&str> {
        self.0["data"][key].as_str()
    }
}

impl ConfigMap {
    pub(super) fn new(api: Arc<Api>, namespace: &str, name: String) -> Self {
        let all = format!("/api/v1/namespaces/{namespace}/configmaps");
        Self { api, all, name }
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    fn list(&self) -> String {
        format!("{}?fieldSelector=metadata.name%3D{}", self.all, self.name)
    }

    /// Returns the current object, and the resource version at which a watch can begin. A missing object is empty.
    ///
    /// This asks for a list, because the version of an object that seldom changes may be too old for a watch.
    pub(super) async fn read(&self) -> Result<(Object, String), StoreError> {
        let list = self.parse(&self.api.ask(Question::new(&self.list(), None)).await?)?;
        let version = list["metadata"]["resourceVersion"].as_str().unwrap_or_default();
        let object = match &list["items"][0] {
            found @ Value::Object(_) => found.clone(),
            _ => json!({"metadata": {"name": self.name}}),
        };
        Ok((Object(object), version.to_owned()))
    }

    /// The events after `version`. `None` if the watch failed.
    pub(super) async fn watch(&self, version: &str, longest: Duration) -> Option<Lines> {
        self.api.events(&self.list(), version, longest).await
    }

    pub(super) fn write_time(&self) -> Duration {
        self.api.write_time()
    }

    /// Sets one entry of `known`. Returns `None` if the object has changed since it was read.
    pub(super) async fn set(
        &self,
        known: &Object,
        key: &str,
        text: String,
    ) -> Result<Option<Object>, StoreError> {
        let mut object = known.0.clone();
        let mut data = object["data"].as_object().cloned().unwrap_or_default();
        data.insert(key.to_owned(), text.into());
        object["data"] = data.into();
        object["apiVersion"] = "v1".into();
        object["kind"] = "ConfigMap".into();
        let exists = !known.version().is_empty();
        let answer = match exists {
            true => self.send("PUT", &object).await?,
            false => self.api.write("POST", &self.all, &object.to_string()).await?,
        };
        match answer.status {
            StatusCode::CONFLICT => Ok(None),
            StatusCode::NOT_FOUND if exists => Ok(None),
            _ => self.parse(&answer).map(Object).map(Some),
        }
    }

    /// Applies a JSON patch (RFC 6902) in one step. Returns `None` if the object or an entry that it needs is
    /// missing, or if one of its tests fails.
    pub(super) async fn patch(&self, operations: &Value) -> Result<Option<Object>, StoreError> {
        let answer = self.send("PATCH", operations).await?;
        match answer.status {
            StatusCode::NOT_FOUND | StatusCode::UNPROCESSABLE_ENTITY => Ok(None),
            _ => self.parse(&answer).map(Object).map(Some),
        }
    }

    async fn send(&self, method: &str, body: &Value) -> Result<Answer, StoreError> {
        let path = format!("{}/{}", self.all, self.name);
        self.api.write(method, &path, &body.to_string()).await
    }

    fn parse(&self, answer: &Answer) -> Result<Value, StoreError> {
        let json = serde_json::from_slice(&answer.body).ok().filter(Value::is_object);
        let message = json.as_ref().and_then(|status| status["message"].as_str());
        let why = |text: String| format!("ConfigMap {}: {text}", self.name);
        let is_busy = answer.status.is_server_error() || answer.status == StatusCode::TOO_MANY_REQUESTS;
        let failure = match message {
            Some(message) => Some(message.to_owned()),
            None if json.is_some() && answer.status.is_success() => None,
            None => Some(answer.text()),
        };
        match failure {
            None => Ok(json.unwrap_or_default()),
            Some(text) if is_busy => Err(StoreError::Unreachable(why(text))),
            Some(text) => Err(StoreError::Refused(why(text))),
        }
    }
}
