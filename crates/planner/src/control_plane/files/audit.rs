//! The built-in audit policy.

/// The name of the file with the policy.
pub(super) const FILE: &str = "audit-policy.yaml";

/// The built-in policy. It logs only metadata, because a request body may contain a Secret. It leaves out the requests that our own
/// components repeat all day, except those for Secrets. They would push all other events out of the retention. `ha-agent` is the user of
/// the renewal service.
pub(super) const POLICY: &str = "\
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages:
- RequestReceived
rules:
- level: None
  nonResourceURLs:
  - /healthz
  - /livez
  - /readyz
- level: None
  users: [system:apiserver, system:kube-controller-manager, system:kube-scheduler, ha-agent]
  verbs: [get, update, patch]
  namespaces: [kube-system]
  resources:
  - group: coordination.k8s.io
    resources: [leases]
- level: None
  userGroups: [system:nodes]
  verbs: [get, update]
  namespaces: [kube-node-lease]
  resources:
  - group: coordination.k8s.io
    resources: [leases]
- level: None
  users: [ha-agent]
  verbs: [get, list, watch]
  resources:
  - group: ''
    resources: [endpoints, nodes, pods]
  - group: certificates.k8s.io
    resources: [certificatesigningrequests]
  - group: coordination.k8s.io
    resources: [leases]
  - group: discovery.k8s.io
    resources: [endpointslices]
- level: None
  users:
  - system:serviceaccount:kube-system:generic-garbage-collector
  - system:serviceaccount:kube-system:resourcequota-controller
  nonResourceURLs: [/api, /apis]
- level: Metadata
  resources:
  - group: ''
    resources: [secrets]
- level: None
  users:
  - system:apiserver
  - system:kube-controller-manager
  - system:kube-scheduler
  - system:serviceaccount:kube-system:kube-proxy
  verbs: [watch]
- level: Metadata
";
