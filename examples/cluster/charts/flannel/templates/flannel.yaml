# flannel with the VXLAN backend, which also works between routed subnets. The nodes must reach each other at UDP port 8472. `Network`
# must match `pod_cidrs` of the control plane.
apiVersion: v1
kind: ConfigMap
metadata: { name: flannel, namespace: kube-system }
data:
  net-conf.json: '{ "Network": "10.244.0.0/16", "Backend": { "Type": "vxlan" } }'
  10-flannel.conflist: |
    { "name": "pods", "cniVersion": "0.3.1", "plugins": [
      { "type": "flannel", "delegate": { "hairpinMode": true, "isDefaultGateway": true } },
      { "type": "portmap", "capabilities": { "portMappings": true } }
    ] }
---
apiVersion: v1
kind: ServiceAccount
metadata: { name: flannel, namespace: kube-system }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: { name: flannel }
rules:
  - { apiGroups: [""], resources: [nodes], verbs: [get, list, watch] }
  - { apiGroups: [""], resources: [nodes/status], verbs: [patch] }
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: { name: flannel }
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: flannel }
subjects: [{ kind: ServiceAccount, name: flannel, namespace: kube-system }]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: flannel, namespace: kube-system }
spec:
  selector: { matchLabels: { app: flannel } }
  template:
    metadata: { labels: { app: flannel } }
    spec:
      serviceAccountName: flannel
      priorityClassName: system-node-critical
      hostNetwork: true
      tolerations: [{ operator: Exists }]
      initContainers:
        - name: install
          image: ghcr.io/flannel-io/flannel-cni-plugin:v1.9.1-flannel1
          command: [sh, -c, cp -f /flannel /plugins/ && cp /config/10-flannel.conflist /networks/]
          volumeMounts:
            - { name: config, mountPath: /config }
            - { name: plugins, mountPath: /plugins }
            - { name: networks, mountPath: /networks }
      containers:
        - name: flannel
          image: ghcr.io/flannel-io/flannel:v0.28.4
          # --iface selects the node's own address, rather than a virtual IP or a public interface.
          command: [/opt/bin/flanneld, --kube-subnet-mgr, --ip-masq, --iface=$(NODE_IP)]
          env:
            - { name: NODE_NAME, valueFrom: { fieldRef: { fieldPath: spec.nodeName } } }
            - { name: NODE_IP, valueFrom: { fieldRef: { fieldPath: status.hostIP } } }
          securityContext: { capabilities: { add: [NET_ADMIN, NET_RAW] } }
          volumeMounts:
            - { name: config, mountPath: /etc/kube-flannel }
            - { name: run, mountPath: /run/flannel }
            - { name: lock, mountPath: /run/xtables.lock }
      volumes:
        - { name: config, configMap: { name: flannel } }
        - { name: plugins, hostPath: { path: /opt/cni/bin } }
        - { name: networks, hostPath: { path: /etc/cni/net.d } }
        - { name: run, hostPath: { path: /run/flannel } }
        - { name: lock, hostPath: { path: /run/xtables.lock, type: FileOrCreate } }
