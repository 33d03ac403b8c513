//! The `mesh` config entry.
#![allow(missing_docs, reason = "fields are those of the public API, whose reference explains them")]

use super::fields::record;
use crate::names::Str;

record!(
    /// Mesh-wide settings for transparent proxies.
    MeshTransparentProxy {
        mesh_destinations_only: bool = "MeshDestinationsOnly" | "mesh_destinations_only" keep,
    }
);
record!(
    /// Mesh-wide TLS settings for either incoming or outgoing connections.
    MeshDirectionTls {
        min_version: Str = "TLSMinVersion" | "tls_min_version" omit,
        max_version: Str = "TLSMaxVersion" | "tls_max_version" omit,
        cipher_suites: Vec<Str> = "CipherSuites" | "cipher_suites" omit,
    } added {
        ecdh_curves: Vec<Str> = "ECDHCurves" | "ecdh_curves" consul => critical(1, format = 6),
    }
);
record!(
    /// Mesh-wide TLS settings.
    MeshTls {
        incoming: Option<MeshDirectionTls> = "Incoming" omit,
        outgoing: Option<MeshDirectionTls> = "Outgoing" omit,
    }
);
record!(
    /// Normalization of request paths and headers.
    RequestNormalization {
        insecure_disable_path_normalization: bool
            = "InsecureDisablePathNormalization" | "insecure_disable_path_normalization" omit,
        merge_slashes: bool = "MergeSlashes" | "merge_slashes" omit,
        path_with_escaped_slashes_action: Str
            = "PathWithEscapedSlashesAction" | "path_with_escaped_slashes_action" omit,
        headers_with_underscores_action: Str
            = "HeadersWithUnderscoresAction" | "headers_with_underscores_action" omit,
    }
);
record!(
    /// Settings for inbound HTTP requests.
    MeshIncomingHttp {
        request_normalization: Option<RequestNormalization>
            = "RequestNormalization" | "request_normalization" omit,
    }
);
record!(
    /// Mesh-wide HTTP settings.
    MeshHttp {
        sanitize_x_forwarded_client_cert: bool
            = "SanitizeXForwardedClientCert" | "sanitize_x_forwarded_client_cert" keep,
        incoming: Option<MeshIncomingHttp> = "Incoming" omit,
    }
);
record!(
    /// Cluster peering settings.
    MeshPeering {
        peer_through_mesh_gateways: bool = "PeerThroughMeshGateways" | "peer_through_mesh_gateways" keep,
    }
);
record!(
    /// Settings of the whole mesh.
    Mesh {
        transparent_proxy: MeshTransparentProxy = "TransparentProxy" | "transparent_proxy" keep,
        allow_enabling_permissive_mutual_tls: bool
            = "AllowEnablingPermissiveMutualTLS" | "allow_enabling_permissive_mutual_tls" omit,
        validate_clusters: bool = "ValidateClusters" | "validate_clusters" omit,
        tls: Option<MeshTls> = "TLS" omit,
        http: Option<MeshHttp> = "HTTP" omit,
        peering: Option<MeshPeering> = "Peering" omit,
    }
);
