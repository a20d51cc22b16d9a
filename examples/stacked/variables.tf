variable "hosts" {
  description = "IP address of each host, keyed by a stable name."
  type        = map(string)

  validation {
    condition     = contains([3, 5, 7], length(var.hosts))
    error_message = "`hosts` must contain 3, 5 or 7 hosts, so that the cluster tolerates the loss of a host."
  }
}

variable "virtual_ip" {
  description = "Unused IP address in the hosts' network, with its prefix length. One host at a time holds it."
  type        = string
}

variable "router_id" {
  description = "VRRP router ID from 1 to 255, unique in the network."
  type        = number
  default     = 71
}

variable "load_balancer_engine" {
  description = "Load balancer software: `haproxy` or `nginx`."
  type        = string
  default     = "haproxy"
}

variable "ssh_user" {
  description = "SSH user: root, or a user who can run sudo."
  type        = string
  default     = "root"
}

variable "ssh_private_key_file" {
  description = "Path of the SSH private key. Default: the keys in the SSH agent."
  type        = string
  default     = null
}

variable "ssh_known_hosts_file" {
  description = "Path of the SSH known hosts file. Default: `~/.ssh/known_hosts`."
  type        = string
  default     = null
}

variable "artifacts_directory" {
  description = "Directory on this machine with the release files and their checksums, which are uploaded to the hosts. Default: the hosts download them."
  type        = string
  default     = null
}

variable "kubeconfig" {
  description = "Absolute path of the kubeconfig file. Default: `kubeconfig` next to this file."
  type        = string
  default     = null
}

variable "lost_hosts" {
  description = "Names of hosts that are permanently lost. Add a dead host here when you replace it."
  type        = set(string)
  default     = []
}

variable "recovery_recipients" {
  description = "age public keys (`age1…`). A snapshot and the private key of one of them recover the cluster. Create a key with `age-keygen -o key.txt`, which prints the public key."
  type        = list(string)
}

variable "deletion_protection" {
  description = "If `true`, the etcd cluster and the control plane cannot be destroyed."
  type        = bool
  default     = true
}

variable "etcd_version" {
  description = "Version of etcd."
  type        = string
  default     = "3.7.4"
}

variable "kubernetes_version" {
  description = "Version of Kubernetes."
  type        = string
  default     = "1.37.3"
}
