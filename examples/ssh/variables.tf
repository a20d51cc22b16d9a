variable "name" {
  description = "Name of the control plane, used in the names of systemd units and in paths on the hosts. Cannot be changed after creation."
  type        = string
  default     = "prod"
}

variable "hosts" {
  description = "IP address of each host, keyed by a stable name. It is used both for SSH and for cluster traffic."
  type        = map(string)
}

variable "host_keys" {
  description = "SSH host keys (`ssh-ed25519 AAAA…`), keyed by host name. Add an entry to accept the new key of a reinstalled machine."
  type        = map(string)
  default     = {}
}

variable "members" {
  description = "Names of the one, three or five hosts that run an etcd member and an API server."
  type        = set(string)
  default     = ["a", "b", "c"]
}

variable "load_balancers" {
  description = "Names of the hosts that run a load balancer: at least two, in the same network. They can also be in `members`."
  type        = set(string)
  default     = ["lb1", "lb2"]
}

variable "virtual_ip" {
  description = "Unused IP address in the load balancers' network, with its prefix length. One load balancer at a time holds it."
  type        = string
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

variable "dns_zone" {
  description = "DNS zone in which to create the record `api` for the control plane. Default: no DNS record, and clients use the virtual IP."
  type        = string
  default     = null
}

variable "dns_server" {
  description = "Name server that accepts dynamic updates for the zone, as an IP address with an optional port."
  type        = string
  default     = null
}

variable "dns_key_name" {
  description = "Name of the TSIG key that signs DNS updates. Put its secret in the environment variable `HA_TSIG_SECRET`."
  type        = string
  default     = "ha"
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

variable "take_snapshot" {
  description = "Change this value to take an etcd snapshot, for example with `-var take_snapshot=before-the-upgrade`."
  type        = string
  default     = ""
}

variable "restore" {
  description = "Restores etcd from a snapshot. Passed to `restore` of the module, for example `{ generation = 1, directory = \"/srv/etcd-backups\", discard_current_data = true }`."
  type        = any
  default     = null
}

variable "lost_hosts" {
  description = "Names of hosts that are permanently lost. A destroy or a restore does not wait for them."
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
