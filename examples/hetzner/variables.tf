variable "name" {
  description = "Name of the cluster, and prefix of the names in Hetzner Cloud."
  type        = string
  default     = "prod"
}

variable "network_zone" {
  description = "Network zone that contains the locations of all machines."
  type        = string
  default     = "eu-central"
}

variable "machines" {
  description = "Servers by node name. `address` is a private address from 10.0.1.2 to 10.0.1.249. Change one machine in each apply."
  type = map(object({
    role     = string
    location = string
    address  = string
    image    = string
    type     = optional(string, "ccx13")
  }))

  validation {
    condition     = alltrue([for machine in var.machines : contains(["control-plane", "worker"], machine.role)])
    error_message = "The `role` of each machine must be `control-plane` or `worker`."
  }
}

variable "admin_cidrs" {
  description = "IP ranges that may connect to SSH. They must include the machine that runs Terraform."
  type        = set(string)
}

variable "public_api" {
  description = "If `true`, the whole internet can connect to the Kubernetes API, because firewalls do not apply to load balancers. Choose before the first apply."
  type        = bool
  default     = false
}

variable "backup_bucket" {
  description = "Name and location, such as `fsn1`, of an existing Object Storage bucket for etcd snapshots."
  type        = object({ name = string, location = string })
}

variable "backup_keys" {
  description = "S3 credentials for that bucket. Every control plane machine keeps a copy, so give them access to nothing else."
  type        = object({ access_key = string, secret_key = string })
  sensitive   = true
  ephemeral   = true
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
