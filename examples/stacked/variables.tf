variable "hosts" {
  description = "IP address of each host, by a stable name."
  type        = map(string)

  validation {
    condition     = contains([3, 5, 7], length(var.hosts))
    error_message = "`hosts` needs an odd number of hosts, three or more, to tolerate the loss of one."
  }
}

variable "virtual_ip" {
  description = "A free IP address in the network of the hosts, with its prefix length. One of them holds it."
  type        = string
}

variable "router_id" {
  description = "VRRP router ID from 1 to 255, unique in the network."
  type        = number
  default     = 71
}

variable "load_balancer_engine" {
  description = "`haproxy` or `nginx`."
  type        = string
  default     = "haproxy"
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

variable "lost_hosts" {
  description = "Names of machines that are gone permanently. Name a dead host here when you replace it."
  type        = set(string)
  default     = []
}

variable "deletion_protection" {
  description = "Refuses to destroy the etcd cluster and the control plane."
  type        = bool
  default     = true
}
