//! Caches summaries of all EndpointSlices and all non-terminated pods.
//!
//! This watches all pods, instead of reusing the registration controller's watch for the mesh pods. With separate watches for mesh and
//! non-mesh pods, a relabelled pod would briefly be in neither cache, and its address would count as outside the mesh.

use crate::watch_cache::{Backoff, Cache, Config, Update};
use futures_util::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use k8s_core::gateway_api::{Endpoints, Impact, PodSummary, Slice, WatchedEndpoints};
use k8s_openapi::api::{core::v1::Pod, discovery::v1::EndpointSlice};
use kube::{Api, Client};
use std::sync::Arc;

/// Objects per list request, which bounds the memory for decoding.
const PAGE_SIZE: u32 = 100;
/// Excludes terminated pods, which have no address and can be numerous.
const NOT_ENDED: &str = "status.phase!=Succeeded,status.phase!=Failed";

pub(super) enum Event {
    Pod(Update<Arc<PodSummary>>),
    Slice(Update<Arc<Slice>>),
}

impl Event {
    /// Returns the event's impact on the latest plan. Logs watch errors.
    pub(super) fn impact(self, watched_endpoints: &WatchedEndpoints) -> Option<Impact> {
        match self {
            Self::Pod(update) => impact("pods", update, |pod| watched_endpoints.of_pod(pod)),
            Self::Slice(update) => {
                impact("endpointslices", update, |slice| watched_endpoints.of_slice(slice))
            }
        }
    }
}

fn impact<T: PartialEq>(
    plural: &str,
    update: Update<T>,
    of: impl Fn(&T) -> Option<Impact>,
) -> Option<Impact> {
    match update {
        Update::Listed { .. } => Some(Impact::Addresses),
        Update::Changed { old, new } if old == new => None,
        Update::Changed { old, new } => old.iter().chain(&new).filter_map(of).max(),
        Update::Failed(error) => {
            tracing::warn!("watching {plural}: {error}");
            None
        }
    }
}

#[derive(Default)]
pub(super) struct Caches {
    pods: Cache<Arc<PodSummary>>,
    slices: Cache<Arc<Slice>>,
}

impl Caches {
    /// Watches pods and EndpointSlices. No request is sent until the stream is first polled.
    pub(super) fn watch(&self, client: &Client) -> BoxStream<'static, Event> {
        let config = || Config::default().page_size(PAGE_SIZE);
        let pod = |pod: Pod| Arc::new(PodSummary::of(&pod));
        let slice = |slice: EndpointSlice| Arc::new(Slice::of(&slice));
        let pods =
            self.pods.watch(Api::all(client.clone()), config().fields(NOT_ENDED), Backoff::Default, pod);
        let slices = self.slices.watch(Api::all(client.clone()), config(), Backoff::Default, slice);
        stream::select(pods.map(Event::Pod), slices.map(Event::Slice)).boxed()
    }

    pub(super) fn is_complete(&self) -> bool {
        self.pods.is_listed() && self.slices.is_listed()
    }

    /// The cached pods and EndpointSlices; `None` until the initial list of both has completed.
    pub(super) fn endpoints(&self) -> Option<Endpoints> {
        Some(Endpoints { pods: self.pods.all()?, slices: self.slices.all()? })
    }
}
