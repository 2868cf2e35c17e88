# A node reads key and certificate from one file, and notices when that changes. Kubernetes renews a mounted Secret by
# switching the link ..data, so two files below that link belong together.
join_keystore() {
  (cd -P /run/klamm-tls/..data && cat tls.key - tls.crt <<< '') > /run/klamm-work/keystore.new &&
    mv /run/klamm-work/keystore.new /run/klamm-work/keystore.pem
}
join_keystore
while sleep 5; do join_keystore || true; done > /dev/null &
