# Further values of the Cilium chart for `node_pool = { kube_proxy = false, api_proxy = {} }`. See docs/guides/cilium.md.

kubeProxyReplacement: true

# No Service works before Cilium runs, so Cilium reaches the API through the proxy on its node.
k8sServiceHost: 127.0.0.1
k8sServicePort: 7445
