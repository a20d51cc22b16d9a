# The DNS name of the control plane's endpoint.
resource "ha_dns_record" "api" {
  zone    = "example.test"
  name    = "api"
  type    = "A"
  records = ["10.0.0.100"]

  # The apply then refuses new addresses at which nothing accepts connections.
  service_port = 6443
}

# Two addresses with a TTL of one minute. The apply waits until all name servers of the zone serve them.
resource "ha_dns_record" "web" {
  zone     = "example.test"
  name     = "@"
  type     = "AAAA"
  ttl      = 60
  records  = ["2001:db8::1", "2001:db8::2"]
  wait_for = "all"
}
