variable "hosts" {
  description = "IP address of each control plane host, keyed by a stable name. Three hosts tolerate the loss of one."
  type        = map(string)
}

variable "nodes" {
  description = "IP address of each worker node, keyed by its Kubernetes node name. At least two are needed."
  type        = map(string)
}

variable "virtual_ip" {
  description = "Unused IP address in the hosts' network, with its prefix length. One host at a time holds it. Required if `hosts` has more than one entry."
  type        = string
  default     = null
}

variable "router_id" {
  description = "VRRP router ID from 1 to 255, unique in the network."
  type        = number
  default     = 71
}

variable "kubernetes_version" {
  description = "Version of Kubernetes. Upgrade by one minor version at a time. The control plane is upgraded first, then the nodes."
  type        = string
  default     = "1.37.3"
}

variable "emulated_version" {
  description = "Set it to the old minor version, such as `1.36`, when you raise `kubernetes_version`. Until you remove it, you can go back."
  type        = string
  default     = null
}

variable "node_pool" {
  description = "Passed to `node_pool` of the module. For example, set `image_archives` for hosts that cannot reach a registry."
  type        = any
  default     = {}
}

variable "maintenance" {
  description = "Passed to `maintenance` of the module."
  type        = any
  default     = null
}

variable "key_generation" {
  description = "Increase this number to rotate all CAs, the encryption key for Secrets and the service account key."
  type        = number
  default     = 1
}

variable "trust_previous_ca" {
  description = "Set to `false` to finish a CA rotation, once all clients trust the new CA."
  type        = bool
  default     = true
}

variable "bastion" {
  description = "Address of an SSH bastion, if this machine can reach neither the hosts nor the API. Default: no bastion."
  type        = string
  default     = null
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

variable "recovery_recipients" {
  description = "age public keys (`age1…`). A snapshot and the private key of one of them recover the cluster. Create a key with `age-keygen -o key.txt`, which prints the public key."
  type        = list(string)
}

variable "deletion_protection" {
  description = "If `true`, the cluster cannot be destroyed. Workers can still be removed."
  type        = bool
  default     = true
}
