variable "hosts" {
  description = "IP address of each host and its server ID at the hosting provider, keyed by a stable name."
  type        = map(object({ address = string, server_id = number }))

  validation {
    condition     = contains([3, 5, 7], length(var.hosts))
    error_message = "`hosts` must contain 3, 5 or 7 hosts, so that the cluster tolerates the loss of a host."
  }
}

variable "interface" {
  description = "Network interface that has the address in `hosts` on each host. The floating IP is added to this interface."
  type        = string
}

variable "floating_ip" {
  description = "The floating IP, without a prefix length."
  type        = string
}

variable "floating_ip_id" {
  description = "ID of the floating IP at the hosting provider."
  type        = number
}

variable "router_id" {
  description = "VRRP router ID from 1 to 255, unique in the network."
  type        = number
  default     = 71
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

variable "kubeconfig" {
  description = "Absolute path of the kubeconfig file. Default: `kubeconfig` next to this file."
  type        = string
  default     = null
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
