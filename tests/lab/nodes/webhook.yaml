apiVersion: v1
kind: Secret
metadata: { name: webhook }
data: { certificate: $CERTIFICATE, key: $KEY }
---
apiVersion: v1
kind: Pod
metadata: { name: webhook, labels: { app: webhook } }
spec:
  nodeName: $NODE
  containers:
    - { name: webhook, image: "$IMAGE", args: [webhook, /tls/certificate, /tls/key], volumeMounts: [{ name: tls, mountPath: /tls }] }
  volumes: [{ name: tls, secret: { secretName: webhook } }]
---
apiVersion: v1
kind: Service
metadata: { name: webhook }
spec: { selector: { app: webhook }, ports: [{ port: 443, targetPort: 8443 }] }
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: { name: webhook }
webhooks:
  - name: webhook.example.test
    admissionReviewVersions: [v1]
    sideEffects: None
    timeoutSeconds: 2
    clientConfig: { caBundle: $CERTIFICATE, service: { name: webhook, namespace: default } }
    rules: [{ apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [resourcequotas] }]
