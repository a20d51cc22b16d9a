# Values of the Cilium chart for every cluster of the module. See docs/guides/cilium.md.

# Takes the range of each node from `pod_cidrs`. The chart's own default, 10.0.0.0/8, contains the default range of Services.
ipam:
  mode: kubernetes
