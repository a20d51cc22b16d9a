# Starts Debian's registry with TLS and a password, pushes the image lab/echo:1 to it, and starts tinyproxy.
# Arguments: the address of this host, a name for it that only the proxy resolves, the user and the password.
address=$1 name=$2 user=$3 password=$4

cd /etc/docker/registry
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=registry \
    -addext "subjectAltName=IP:$address,DNS:$name" -keyout tls.key -out tls.crt
# The registry accepts only bcrypt.
perl -e 'print "$ARGV[0]:", crypt($ARGV[1], q($2b$04$abcdefghijklmnopqrstuu)), "\n"' "$user" "$password" >htpasswd
cat >config.yml <<END
version: 0.1
storage: { filesystem: { rootdirectory: /var/lib/docker-registry } }
auth: { htpasswd: { realm: lab, path: $PWD/htpasswd } }
http: { addr: "$address:5000", tls: { certificate: $PWD/tls.crt, key: $PWD/tls.key } }
END
chown docker-registry tls.key htpasswd

echo "$address $name" >>/etc/hosts
echo "Allow ${address%.*}.0/24" >>/etc/tinyproxy/tinyproxy.conf
chown tinyproxy /var/log/tinyproxy
systemctl start docker-registry tinyproxy

repository=https://$address:5000/v2/lab/echo
request() {
    curl -fsS --retry 20 --retry-connrefused --retry-delay 1 --cacert /etc/docker/registry/tls.crt -u "$user:$password" "$@"
}
digest() { echo "sha256:$(sha256sum "$1" | cut -d ' ' -f 1)"; }
# push FILE MEDIA_TYPE: uploads a blob, and prints its descriptor.
push() {
    location=$(request -X POST -w '%header{location}' "$repository/blobs/uploads/")
    request -X PUT -H 'Content-Type: application/octet-stream' --data-binary "@$1" "$location&digest=$(digest "$1")"
    printf '{"mediaType":"application/vnd.oci.image.%s","digest":"%s","size":%s}' "$2" "$(digest "$1")" "$(stat -c %s "$1")"
}

cd "$(mktemp -d)"
tar -C /bin -cf layer busybox
printf '{"os":"linux","architecture":"%s","config":{"Entrypoint":["/busybox","echo"]},"rootfs":{"type":"layers","diff_ids":["%s"]}}' \
    "$(dpkg --print-architecture)" "$(digest layer)" >config
config=$(push config config.v1+json)
layer=$(push layer layer.v1.tar)
type=application/vnd.oci.image.manifest.v1+json
request -X PUT -H "Content-Type: $type" "$repository/manifests/1" \
    --data-binary "{\"schemaVersion\":2,\"mediaType\":\"$type\",\"config\":$config,\"layers\":[$layer]}"
