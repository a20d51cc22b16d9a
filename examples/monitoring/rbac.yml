# A service account that can read /metrics and the health checks, but no API objects. Delete the Secret to revoke its token.
apiVersion: v1
kind: ServiceAccount
metadata: { name: prometheus, namespace: kube-system }
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: prometheus
  namespace: kube-system
  annotations: { kubernetes.io/service-account.name: prometheus }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: prometheus }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:monitoring" }
subjects:
  - { kind: ServiceAccount, name: prometheus, namespace: kube-system }
