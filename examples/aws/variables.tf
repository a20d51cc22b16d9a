variable "name" {
  description = "Name of the cluster, and prefix of the names in AWS. At most 28 characters."
  type        = string
  default     = "prod"
}

variable "region" {
  description = "AWS region, such as `eu-central-1`."
  type        = string
}

variable "subnets" {
  description = "Address range within 10.0.0.0/16 for each availability zone, keyed by the zone's letter."
  type        = map(string)
  default     = { a = "10.0.1.0/24", b = "10.0.2.0/24", c = "10.0.3.0/24" }
}

variable "machines" {
  description = "Instances by node name. `image` is the ID of an AMI, and `zone` is a key of `subnets`. Change one machine in each apply."
  type = map(object({
    role  = string
    zone  = string
    image = string
    type  = optional(string, "m6i.large")
  }))

  validation {
    condition     = alltrue([for machine in var.machines : contains(["control-plane", "worker"], machine.role)])
    error_message = "The `role` of each machine must be `control-plane` or `worker`."
  }
}

variable "admin_cidrs" {
  description = "IPv4 ranges that may connect to SSH and to the Kubernetes API. They must include the machine that runs Terraform."
  type        = set(string)
}

variable "dns_zone_id" {
  description = "ID of an existing public Route 53 zone."
  type        = string
}

variable "dns_name" {
  description = "Name of the Kubernetes API in that zone, in lower case and without a trailing dot, such as `api.example.com`."
  type        = string
}

variable "backup_bucket" {
  description = "Name of the S3 bucket to create for etcd snapshots."
  type        = string
}

variable "ssh_user" {
  description = "User that the images create. Debian's images use `admin`."
  type        = string
  default     = "admin"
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
