//! Posts events on pods.

use crate::component::Context;
use k8s_core::registration::Notice;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::runtime::events::{Event, EventType, Recorder};
use tokio::sync::mpsc;

/// The longest Event message that the API server accepts.
const MESSAGE_BYTES_MAX: usize = 1024;

/// Posts each notice as a Kubernetes Event, one at a time, until the channel closes.
pub(crate) async fn run(context: &Context, mut notices: mpsc::Receiver<Notice>) {
    while let Some(Notice { pod, warning, reason, mut message }) = notices.recv().await {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        let event = Event {
            type_: if warning { EventType::Warning } else { EventType::Normal },
            reason: reason.to_owned(),
            note: Some(message),
            action: "Register".to_owned(),
            secondary: None,
        };
        let reference = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Pod".to_owned()),
            namespace: Some(pod.namespace.to_string()),
            name: Some(pod.name.to_string()),
            uid: Some(pod.uid.to_string()),
            ..ObjectReference::default()
        };
        // Use a new recorder per event. A shared recorder would merge events with the same reason and keep only the first message.
        let recorder = Recorder::new(context.kube.clone(), "praetor-k8s".into());
        if let Err(error) = recorder.publish(&event, &reference).await {
            tracing::warn!(pod = %pod.name, %error, "cannot post an event");
        }
    }
}
