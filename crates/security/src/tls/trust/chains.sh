# Makes certificate chains in the current directory, and prints a line for each case:
#
#   NAME|SIDE|KAFKA|KLAMM
#
# The peer is on SIDE (client, or server for the host localhost) with the key and chain in NAME.peer. The other side
# trusts NAME.trust. KAFKA and KLAMM are "accepts", or else "refuses" and a part of Klamm's reason.
set -eu

CA='basicConstraints=critical,CA:TRUE'
LEAF='basicConstraints=CA:FALSE'
POLICY=1.3.6.1.4.1.32473.1

cat > sections <<END
[req]
distinguished_name=none
[none]
[qualified]
policyIdentifier=$POLICY
CPS=http://ca.invalid/cps
[company]
O=company
[ca]
default_ca=dated
[dated]
database=index
new_certs_dir=.
rand_serial=yes
unique_subject=no
policy=anything
default_md=sha256
default_crl_days=1
[anything]
commonName=supplied
END
: > index
version_1=$(openssl req -help 2>&1 | grep -o -e -x509v1 || true)

# certificate NAME ISSUER [EXTENSION...]: a root is its own issuer. Without extensions it has version 1.
# The variables subject, key and options change the next certificate only.
certificate() {
  name=$1 issuer=$2; shift 2
  { cat sections; echo '[own]'; printf '%s\n' "$@"; } > config
  if [ $# = 0 ]; then set -- $version_1; else set -- -extensions own; fi
  [ "$issuer" = "$name" ] || set -- "$@" -CA "$issuer.crt" -CAkey "$issuer.key"
  case ${key:=P-256} in
    P-*) set -- "$@" -newkey ec -pkeyopt "ec_paramgen_curve:$key" ;;
    *.key) set -- "$@" -key "$key" ;;
    *) set -- "$@" -newkey "$key" ;;
  esac
  openssl req -x509 -config config -utf8 -nodes -days 2 -subj "${subject:-/CN=$name}" -keyout "$name.key" -out "$name.crt" ${options:-} "$@"
  subject='' key='' options=''
}

# dated NAME ISSUER FIRST_YEAR LAST_YEAR EXTENSION
dated() {
  echo "$5" > extensions
  openssl req -new -config sections -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" -out request
  [ "$1" = "$2" ] && signer=-selfsign || signer="-cert $2.crt"
  openssl ca -config sections -batch -notext $signer -keyfile "$2.key" -extfile extensions -in request -out "$1.crt" \
    -startdate "${3}0101000000Z" -enddate "${4}0101000000Z"
}

# revoke NAME ISSUER: the list is NAME-list.crt.
revoke() {
  : > index
  openssl ca -config sections -cert "$2.crt" -keyfile "$2.key" -revoke "$1.crt" >&2
  openssl ca -config sections -cert "$2.crt" -keyfile "$2.key" -gencrl -out "$1-list.crt"
}

# expect SIDE 'CHAIN' 'TRUSTED' KAFKA KLAMM
count=0
expect() {
  count=$((count + 1)); file=$count-${2%% *}
  cat "${2%% *}.key" $(printf '%s.crt ' $2) > "$file.peer"
  cat $(printf '%s.crt ' $3) > "$file.trust"
  echo "$file|$1|$4|$5"
}

# leaf SIDE NAME KAFKA KLAMM [EXTENSION...]: a certificate of the root.
leaf() {
  side=$1 leaf=$2 kafka=$3 klamm=$4; shift 4
  certificate "$leaf" root "$@"
  expect "$side" "$leaf" root "$kafka" "$klamm"
}

# below NAME KAFKA KLAMM [EXTENSION...]: a client of an intermediate with these extensions. The variables client and
# client_subject give the extension and the subject of the client.
below() {
  middle=$1 kafka=$2 klamm=$3; shift 3
  certificate "$middle" root "$@"
  subject=${client_subject:-}; certificate "of-$middle" "$middle" "${client:-$LEAF}"
  client='' client_subject=''
  expect client "of-$middle $middle" root "$kafka" "$klamm"
}

certificate root root "$CA"
certificate middle root "$CA"
certificate own root subjectAltName=DNS:localhost
cat own.key own.crt > own.pem

# Only an authority may sign.
certificate pinned pinned "$LEAF"
certificate unmarked unmarked subjectKeyIdentifier=hash
certificate issued root "$LEAF"
certificate issued-v1 root
subject=/CN=root; certificate namesake-v1 root
certificate no-signer no-signer "$CA" keyUsage=digitalSignature
for signer in pinned unmarked issued issued-v1 no-signer; do
  subject=/CN=admin; certificate "by-$signer" $signer "$LEAF" subjectAltName=DNS:localhost
  subject=/CN=admin; certificate "v1-by-$signer" $signer
  [ $signer = issued-v1 ] && kafka=accepts || kafka=refuses
  expect client $signer $signer accepts accepts
  expect client "by-$signer" "root $signer" $kafka 'is not an authority'
  expect client "by-$signer $signer" "root $signer" $kafka 'is not an authority'
  expect client "v1-by-$signer" "root $signer" $kafka 'is not an authority'
  expect server "by-$signer" "root $signer" $kafka 'is not an authority'
done
certificate by-namesake namesake-v1 "$LEAF" authorityKeyIdentifier=none
expect client by-namesake namesake-v1 accepts 'is not an authority'
expect client 'by-issued issued' root refuses 'is not an authority'
expect client 'by-issued-v1 issued-v1' root refuses 'is not an authority'
below no-cert-sign refuses 'is not an authority' "$CA" keyUsage=digitalSignature
below cert-sign accepts accepts "$CA" keyUsage=critical,keyCertSign
expect client pinned root refuses 'no trusted authority'
subject=/CN=root; certificate impostor impostor "$CA"
certificate of-impostor impostor "$LEAF"
expect client of-impostor root refuses 'wrong signature'
expect client 'of-impostor impostor' root refuses 'wrong signature'
expect client of-impostor 'root impostor' accepts accepts

# Versions.
certificate v1-of-middle middle
certificate v1-root v1-root
certificate of-v1-root v1-root
expect client issued-v1 root accepts accepts
expect client 'v1-of-middle middle' root accepts accepts
expect client v1-of-middle root refuses 'no trusted authority'
expect client of-v1-root v1-root accepts accepts

# Usages.
leaf client is-authority accepts accepts "$CA"
leaf client any-usage accepts accepts extendedKeyUsage=anyExtendedKeyUsage
leaf client for-clients accepts accepts extendedKeyUsage=critical,clientAuth keyUsage=critical,digitalSignature
leaf client for-servers refuses 'without clientAuth' extendedKeyUsage=serverAuth subjectAltName=DNS:localhost
expect client for-servers for-servers accepts accepts
expect server for-servers root accepts accepts
leaf server not-for-servers refuses 'without serverAuth' extendedKeyUsage=clientAuth subjectAltName=DNS:localhost
leaf client no-signature refuses 'without digitalSignature' keyUsage=keyAgreement
leaf client netscape-client accepts accepts nsCertType=client
leaf client netscape-server refuses 'Netscape' nsCertType=server
below of-servers accepts accepts "$CA" extendedKeyUsage=serverAuth

# Extensions and policies.
leaf client unknown accepts accepts "$POLICY=ASN1:NULL"
leaf client unknown-critical refuses "critical extension $POLICY" "$POLICY=critical,ASN1:NULL"
leaf client critical-list refuses 'critical extension 2.5.29.31' crlDistributionPoints=critical,URI:http://ca.invalid/list
leaf client malformed refuses 'malformed' keyUsage=critical,DER:05:00
below unknown-above refuses "critical extension $POLICY" "$CA" "$POLICY=critical,ASN1:NULL"
leaf client critical-policy accepts accepts "certificatePolicies=critical,$POLICY"
leaf client qualified accepts accepts certificatePolicies=@qualified
leaf client critical-qualified refuses 'policy with qualifiers' certificatePolicies=critical,@qualified
below policy-above accepts accepts "$CA" "certificatePolicies=critical,$POLICY" inhibitAnyPolicy=critical,0
required=policyConstraints=requireExplicitPolicy:0
below policy-missing refuses 'requires a policy' "$CA" "certificatePolicies=$POLICY" $required
client=certificatePolicies=$POLICY.1; below policy-other refuses 'requires a policy' "$CA" "certificatePolicies=$POLICY" $required
client=certificatePolicies=$POLICY; below policy-kept accepts accepts "$CA" "certificatePolicies=$POLICY" $required
client=certificatePolicies=$POLICY.1
below policy-mapped accepts 'requires a policy' "$CA" "certificatePolicies=$POLICY" "policyMappings=$POLICY:$POLICY.1" $required
below maps-any refuses 'maps anyPolicy' "$CA" "certificatePolicies=$POLICY" "policyMappings=2.5.29.32.0:$POLICY"
subject=/; leaf client no-subject refuses 'has no subject' subjectAltName=DNS:localhost
subject=/; leaf client only-names accepts accepts subjectAltName=critical,DNS:localhost
certificate names-serial root "$LEAF" authorityKeyIdentifier=keyid,issuer:always
subject=/CN=root key=root.key; certificate renewed renewed "$CA"
expect client names-serial renewed refuses 'another key identifier or serial number'
expect client names-serial 'renewed root' accepts accepts
expect client issued renewed accepts accepts

# The length and the order of a path.
certificate last root "$CA,pathlen:0"
certificate of-last last "$CA"
certificate too-deep of-last "$LEAF"
expect client 'of-last last' root accepts accepts
expect client 'too-deep of-last last' root refuses 'longer than an authority allows'
certificate lower middle "$CA"
certificate deep lower "$LEAF"
expect client 'deep lower middle root' root accepts accepts
expect client 'deep root middle pinned lower' root accepts accepts
expect client 'deep lower' middle accepts accepts
expect client 'deep lower' root refuses 'no trusted authority'
expect client 'deep lower middle root root root root root root root root' root refuses 'more than 9 others'

# Name constraints. Java applies those on host names to a common name as well.
domain='nameConstraints=critical,permitted;DNS:example.com'
client=subjectAltName=DNS:a.example.com; below inside accepts accepts "$CA" "$domain"
client=subjectAltName=DNS:a.example.org; below outside refuses 'name constraint' "$CA" "$domain"
client_subject=/CN=a.example.com; below name-inside accepts accepts "$CA" "$domain"
client_subject=/CN=admin; below name-outside refuses 'name constraint' "$CA" "$domain"
client_subject=/CN=a_b; below no-host accepts accepts "$CA" "$domain"
subject=/CN=admin; certificate v1-outside inside
expect client 'v1-outside inside' root refuses 'name constraint'
expect client 'of-name-outside name-outside' name-outside accepts accepts
expect client of-outside outside accepts 'name constraint'
client=subjectAltName=DNS:a.example.com; below excluded refuses 'name constraint' "$CA" 'nameConstraints=excluded;DNS:example.com'
client_subject=/CN=192.0.2.1; below address refuses 'name constraint' "$CA" 'nameConstraints=permitted;IP:127.0.0.0/255.0.0.0'
client_subject=/CN=a/emailAddress=a@example.org; below mail refuses 'name constraint' "$CA" 'nameConstraints=permitted;email:example.com'
below other-company refuses 'name constraint' "$CA" 'nameConstraints=permitted;dirName:company'
client_subject=/O=company/CN=a; below same-company accepts 'name constraint' "$CA" 'nameConstraints=permitted;dirName:company'

# Host names.
subject=/CN=localhost; leaf server host-v1 accepts accepts
subject=/CN=localhost; leaf server host-and-address accepts accepts subjectAltName=IP:127.0.0.1
subject=/CN=localhost; leaf server other-host refuses 'not valid for the host' subjectAltName=DNS:other.example
leaf server no-name refuses 'not valid for the host' "$LEAF"
subject=/CN=localhost; certificate self-signed self-signed "$CA"
expect server self-signed self-signed accepts accepts

# Dates.
dated expired root 2001 2002 "$LEAF"
dated future root 2101 2102 "$LEAF"
dated expired-middle root 2001 2002 "$CA"
dated expired-root expired-root 2001 2002 "$CA"
certificate of-expired-middle expired-middle
certificate of-expired-root expired-root "$LEAF"
expect client expired root refuses expired
expect client future root refuses 'not valid yet'
expect client 'of-expired-middle expired-middle' root refuses expired
expect client of-expired-root expired-root accepts accepts
expect client expired expired accepts expired

# Kafka ignores revocation lists in a trust store.
revoke issued root
revoke middle root
expect client issued 'root issued-list' accepts 'is revoked'
expect client issued 'issued issued-list' accepts 'is revoked'
expect client issued 'root middle-list' accepts accepts
expect client 'deep lower middle' 'root issued-list' accepts accepts
expect client 'deep lower middle' 'root middle-list' accepts 'is revoked'
expect client 'v1-of-middle middle' 'root middle-list' accepts 'is revoked'
expect client v1-of-middle 'root middle middle-list' accepts 'is revoked'
expect client deep 'lower middle root middle-list' accepts 'is revoked'
expect client deep 'deep lower middle root middle-list' accepts 'is revoked'
certificate server-of-middle middle subjectAltName=DNS:localhost
expect server 'server-of-middle middle' 'root middle-list' accepts 'is revoked'
subject=/CN=middle key=middle.key; certificate new-middle root "$CA"
expect client deep 'root middle lower new-middle middle-list' accepts accepts

# Algorithms. signed KEY OPTIONS KAFKA KLAMM: the key of a root, and how it signs.
signed() {
  signer=root-$(echo "$1" | tr -d :)
  [ -f "$signer.crt" ] || { key=$1; certificate "$signer" "$signer" "$CA"; }
  options=$2; certificate "of-$signer" "$signer" "$LEAF"
  expect client "of-$signer" "$signer" "$3" "$4"
}
for hash in sha256 sha384 sha512; do
  for kind in rsa:2048 P-256 P-384 P-521; do signed $kind -$hash accepts accepts; done
done
subject=/CN=root-P-521 key=P-521; certificate impostor-P-521 impostor-P-521 "$CA"
certificate of-impostor-P-521 impostor-P-521 "$LEAF"
expect client of-impostor-P-521 root-P-521 refuses 'wrong signature'
key=P-521; leaf server server-P-521 accepts accepts subjectAltName=DNS:localhost
signed rsa:2048 '-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest' accepts accepts
signed ed25519 '' accepts accepts
signed rsa:2048 -md5 refuses 'signature that is not supported'
signed rsa:2048 -sha1 accepts 'signature that is not supported'
signed rsa:2048 -sha224 accepts 'signature that is not supported'
signed ed448 '' accepts 'signature that is not supported'
signed rsa:1024 -sha256 accepts 'below 2048 bits'
for kind in rsa:2048 P-384 P-521 ed25519; do key=$kind; leaf client "key-$(echo $kind | tr -d :)" accepts accepts "$LEAF"; done

# The comparison with Kafka includes the name of the user.
subject='/DC=com/O=a, b+OU=c/CN= #Zoë\\=;/emailAddress=a@b.c'; leaf client odd-subject accepts accepts "$LEAF"
