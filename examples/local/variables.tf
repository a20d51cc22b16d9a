variable "directory" {
  description = "Absolute path of the directory in which each host gets a subdirectory. Default: `hosts` next to this file."
  type        = string
  default     = null
}

variable "hosts" {
  description = "Loopback address of each host, keyed by name. Each host runs an etcd member and an API server. Three hosts need 1 GB of memory."
  type        = map(string)
  default = {
    a = "127.0.0.11"
    b = "127.0.0.12"
    c = "127.0.0.13"
  }
}

variable "load_balancer_address" {
  description = "Loopback address of the load balancer."
  type        = string
  default     = "127.0.0.10"
}

variable "dns_zone" {
  description = "DNS zone in which to create the record `api` for the control plane. Requires your own name server. Default: no DNS record."
  type        = string
  default     = null
}

variable "dns_server" {
  description = "Name server that accepts dynamic updates for the zone, as an IP address with an optional port."
  type        = string
  default     = "127.0.0.1"
}

variable "dns_key_name" {
  description = "Name of the TSIG key that signs DNS updates. Put its secret in the environment variable `HA_TSIG_SECRET`."
  type        = string
  default     = "ha"
}

variable "artifacts_directory" {
  description = "Directory with the release files and their checksums, for a machine without internet access. Default: the releases are downloaded."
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

variable "etcd_quota_backend_bytes" {
  description = "Maximum size of the etcd database in bytes. A change restarts one member at a time."
  type        = number
  default     = null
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
