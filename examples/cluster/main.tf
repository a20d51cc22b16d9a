# A whole cluster: a control plane with a virtual IP, nodes, flannel as the pod network, and an application. All hosts are on one
# layer 2 network, and this machine has kubectl.
#
#     terraform init
#     terraform apply -var 'hosts               = { for name, address in var.hosts : name => { address = address } }
  load_balancer_nodes = keys(var.hosts)
  virtual_ip          = { address = var.virtual_ip, router_id = var.router_id }

  nodes                  = { for name, address in var.nodes : name => { address = address } }
  control_plane_as_nodes = true
  node_pool              = var.node_pool
  maintenance            = var.maintenance

  deletion_protection = var.deletion_protection
}

# For kubectl on this machine. The credentials are valid for a day; an apply renews them.
resource "ha_kubeconfig_file" "admin" {
  control_plane = module.control_plane.control_plane
  path          = coalesce(var.kubeconfig, abspath("${path.root}/kubeconfig"))
}

# The providers for Helm or Kubernetes do the same, with the ephemeral resource ha_kubeconfig.
resource "terraform_data" "workloads" {
  triggers_replace = [for name in ["flannel.yaml", "hello.yaml"] : filesha256("${path.module}/${name}")]

  provisioner "local-exec" {
    working_dir = path.module
    environment = { KUBECONFIG = ha_kubeconfig_file.admin.path }
    command     = <<-END
      set -e
      kubectl apply -f flannel.yaml
      kubectl wait nodes --all --for=condition=Ready --timeout=5m
      kubectl apply -f hello.yaml
      kubectl rollout status deployment/hello --timeout=5m
    END
  }

  depends_on = [module.control_plane]
}

output "kubeconfig" {
  description = "File for kubectl: `kubectl --kubeconfig $(terraform output -raw kubeconfig) get namespaces`."
  value       = ha_kubeconfig_file.admin.path
}
