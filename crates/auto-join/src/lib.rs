//! Finds agents through the APIs of Kubernetes and cloud providers.
