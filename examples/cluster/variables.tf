variable "hosts" {
  description = "IP address of each host of the control plane, by a stable name. Three tolerate the loss of one."
  type        = map(string)
}

variable "nodes" {
  description = "IP address of each host that runs pods, by its name in Kubernetes. Two at least."
  type        = map(string)
}

variable "virtual_ip" {
  description = "A free IP address in the network of the hosts, with its prefix length. One of them holds it. Needed for more than one."
  type        = string
  default     = null
}

variable "router_id" {
  description = "VRRP router ID from 1 to 255, unique in the network."
  type        = number
  default     = 71
}

variable "kubernetes_version" {
  description = "Raise it one minor at a time: the control plane is upgraded, then the nodes."
  type        = string
  default     = "1.34.4"
}

variable "node_pool" {
  description = "`node_pool` of the module, such as `image_archives` for hosts that reach no registry."
  type        = any
  default     = {}
}

variable "maintenance" {
  description = "`maintenance` of the module."
  type        = any
  default     = null
}

variable "key_generation" {
  description = "Raise it to replace all CAs, and the keys of Secrets and service accounts."
  type        = number
  default     = 1
}

variable "trust_previous_ca" {
  description = "Set it to `false` when all clients have the new CA."
  type        = bool
  default     = true
}

variable "ssh_user" {
  description = "SSH user: root, or one with sudo."
  type        = string
  default     = "root"
}

variable "ssh_private_key_file" {
  description = "Private key file. Default: the keys of the SSH agent."
  type        = string
  default     = null
}

variable "ssh_known_hosts_file" {
  description = "File with the host keys. Default: `~/.ssh/known_hosts`."
  type        = string
  default     = null
}

variable "artifacts_directory" {
  description = "Directory with the releases and their checksum files, uploaded from this machine. Default: hosts download them."
  type        = string
  default     = null
}

variable "kubeconfig" {
  description = "Absolute path of the kubeconfig file. Default: `kubeconfig` next to this file."
  type        = string
  default     = null
}

variable "deletion_protection" {
  description = "Refuses to destroy the etcd cluster, the control plane and the node pools."
  type        = bool
  default     = true
}
