name: Bug report
description: The provider or the module does something other than the documentation says.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: Report a vulnerability privately instead, as `SECURITY.md` describes. Never attach a state file, a snapshot or a key.
  - type: textarea
    id: problem
    attributes:
      label: What happened, and what did you expect?
      description: Include the steps that led to it, and the complete error message.
    validations:
      required: true
  - type: textarea
    id: versions
    attributes:
      label: Versions
      description: The output of `terraform version` or `tofu version`, the versions of etcd and Kubernetes, and the hosts' distribution.
      render: text
    validations:
      required: true
  - type: textarea
    id: configuration
    attributes:
      label: Configuration
      description: The resources or the module call, without secrets.
      render: hcl
  - type: textarea
    id: support
    attributes:
      label: Support archive
      description: |
        Run this in the configuration's directory, as the user who ran the plan or the apply. It changes nothing on the hosts.

        ```shell
        .terraform/providers/*/terraform-ha/ha/*/*/terraform-provider-ha_v* support
        gzip ha-support-*.tar
        ```

        The archive has versions, units, logs and the status of each host. Lines that may hold a secret are left out, but addresses and
        host names are not: read it before you drop it here. If you cannot share it, say so.
    validations:
      required: true
