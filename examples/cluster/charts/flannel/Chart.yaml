apiVersion: v2
name: flannel
# Raise the version after editing a template, so that Terraform plans an upgrade.
version: 1.1.0
