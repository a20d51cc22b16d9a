variable "name" {
  description = "Name of the cluster, and prefix of the names of its machines."
  type        = string
  default     = "prod"
}

variable "machines" {
  description = "Virtual machines by node name. `server` is the name of a Proxmox node, `memory` is in MiB and `disk` in GiB."
  type = map(object({
    role    = string
    server  = string
    address = string
    cores   = optional(number, 2)
    memory  = optional(number, 4096)
    disk    = optional(number, 40)
  }))

  validation {
    condition     = alltrue([for machine in var.machines : contains(["control-plane", "worker"], machine.role)])
    error_message = "The `role` of each machine must be `control-plane` or `worker`."
  }
}

variable "network" {
  description = "The IPv4 network of all machines. `bridge` must lead to the same layer 2 network on every server."
  type = object({
    gateway       = string
    name_servers  = list(string)
    prefix_length = optional(number, 24)
    bridge        = optional(string, "vmbr0")
  })
}

variable "virtual_ip" {
  description = "Unused IP address in that network, without a prefix length. One control plane machine at a time holds it."
  type        = string
}

variable "router_id" {
  description = "VRRP router ID from 1 to 255, unique in the network."
  type        = number
  default     = 71
}

variable "image" {
  description = "File ID of a Debian cloud image that every server has, such as `local:import/debian-13-genericcloud-amd64.qcow2`."
  type        = string
}

variable "datastore" {
  description = "Storage for the disks. etcd waits for every write, so prefer local SSDs to network storage."
  type        = string
  default     = "local-lvm"
}

variable "ssh_public_key" {
  description = "Public SSH key for new machines. Existing machines keep the key that they were created with."
  type        = string
}

variable "recovery_recipients" {
  description = "age public keys (`age1…`). A snapshot and the private key of one of them recover the cluster. Create a key with `age-keygen -o key.txt`, which prints the public key."
  type        = list(string)
}

variable "deletion_protection" {
  description = "Set to `false`, and apply, before you destroy the cluster."
  type        = bool
  default     = true
}
