#!/bin/sh
# Checks that the proxy of this node reaches an API server.
exec curl --silent --fail --max-time 2 --insecure https://localhost:PORT/healthz --output /dev/null
