# An application that loses no request while a node is drained.
apiVersion: apps/v1
kind: Deployment
metadata: { name: hello }
spec:
  replicas: 2
  selector: { matchLabels: { app: hello } }
  template:
    metadata: { labels: { app: hello } }
    spec:
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          labelSelector: { matchLabels: { app: hello } }
      # Evict the pods from a dead node after 10 seconds instead of the default five minutes.
      tolerations:
        - { key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10 }
      containers:
        - name: hello
          image: registry.k8s.io/e2e-test-images/agnhost:2.56
          args: [netexec]
          readinessProbe: { httpGet: { port: 8080 }, periodSeconds: 2, timeoutSeconds: 5 }
          # Keep serving until kube-proxy on every node has removed the pod from the Service.
          lifecycle: { preStop: { sleep: { seconds: 10 } } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: hello }
spec:
  minAvailable: 1
  selector: { matchLabels: { app: hello } }
---
apiVersion: v1
kind: Service
metadata: { name: hello }
spec:
  type: NodePort
  selector: { app: hello }
  ports: [{ port: 80, targetPort: 8080, nodePort: 30080 }]
