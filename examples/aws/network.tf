# A VPC with a public subnet in each availability zone, and the security groups.

resource "aws_vpc" "this" {
  cidr_block = "10.0.0.0/16"

  tags = { Name = var.name }
}

resource "aws_subnet" "this" {
  for_each = var.subnets

  vpc_id            = aws_vpc.this.id
  availability_zone = "${var.region}${each.key}"
  cidr_block        = each.value

  tags = { Name = "${var.name}-${each.key}" }
}

resource "aws_internet_gateway" "this" {
  vpc_id = aws_vpc.this.id
}

resource "aws_route_table" "this" {
  vpc_id = aws_vpc.this.id

  route {
    cidr_block = "0.0.0.0/0"
    gateway_id = aws_internet_gateway.this.id
  }
}

resource "aws_route_table_association" "this" {
  for_each = var.subnets

  subnet_id      = aws_subnet.this[each.key].id
  route_table_id = aws_route_table.this.id
}

resource "aws_security_group" "machines" {
  name_prefix = "${var.name}-machines-"
  description = "All machines of the cluster"
  vpc_id      = aws_vpc.this.id
}

resource "aws_security_group" "control_plane" {
  name_prefix = "${var.name}-control-plane-"
  description = "Machines with etcd and an API server"
  vpc_id      = aws_vpc.this.id
}

resource "aws_security_group" "load_balancer" {
  name_prefix = "${var.name}-load-balancer-"
  description = "Load balancer of the Kubernetes API"
  vpc_id      = aws_vpc.this.id
}

locals {
  security_groups = {
    machines      = aws_security_group.machines.id
    control_plane = aws_security_group.control_plane.id
    load_balancer = aws_security_group.load_balancer.id
  }
}

resource "aws_vpc_security_group_ingress_rule" "internal" {
  for_each = {
    etcd        = { from = "control_plane", to = "control_plane", protocol = "tcp", ports = [2379, 2380] }
    api         = { from = "load_balancer", to = "control_plane", protocol = "tcp", ports = [6443] }
    api_service = { from = "machines", to = "control_plane", protocol = "tcp", ports = [6443] }
    api_proxy   = { from = "machines", to = "control_plane", protocol = "udp", ports = [6443] }
    kubelet     = { from = "machines", to = "machines", protocol = "tcp", ports = [10250] }
    vxlan       = { from = "machines", to = "machines", protocol = "udp", ports = [8472] }
  }

  description                  = each.key
  security_group_id            = local.security_groups[each.value.to]
  referenced_security_group_id = local.security_groups[each.value.from]
  ip_protocol                  = each.value.protocol
  from_port                    = min(each.value.ports...)
  to_port                      = max(each.value.ports...)
}

resource "aws_vpc_security_group_ingress_rule" "ssh" {
  for_each = var.admin_cidrs

  security_group_id = aws_security_group.machines.id
  cidr_ipv4         = each.value
  ip_protocol       = "tcp"
  from_port         = 22
  to_port           = 22
}

# Machines download packages, binaries and images, and upload snapshots.
resource "aws_vpc_security_group_egress_rule" "machines" {
  security_group_id = aws_security_group.machines.id
  cidr_ipv4         = "0.0.0.0/0"
  ip_protocol       = "-1"
}

resource "aws_vpc_security_group_ingress_rule" "api_from_admins" {
  for_each = var.admin_cidrs

  security_group_id = aws_security_group.load_balancer.id
  cidr_ipv4         = each.value
  ip_protocol       = "tcp"
  from_port         = 6443
  to_port           = 6443
}

# The load balancer faces the internet, so connections from the machines arrive from their public addresses.
resource "aws_vpc_security_group_ingress_rule" "api_from_machines" {
  for_each = var.machines

  security_group_id = aws_security_group.load_balancer.id
  cidr_ipv4         = "${aws_eip.this[each.key].public_ip}/32"
  ip_protocol       = "tcp"
  from_port         = 6443
  to_port           = 6443
}

resource "aws_vpc_security_group_egress_rule" "load_balancer" {
  security_group_id            = aws_security_group.load_balancer.id
  referenced_security_group_id = aws_security_group.control_plane.id
  ip_protocol                  = "tcp"
  from_port                    = 6443
  to_port                      = 6443
}
