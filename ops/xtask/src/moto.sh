# shellcheck shell=bash
# secrets_manager OPERATION JSON: calls Secrets Manager in both regions of the examples, at $MOTO.
secrets_manager() {
    local region
    for region in eu-west-1 us-east-1; do
        curl -fsS "$MOTO" -d "$2" -H "X-Amz-Target: secretsmanager.$1" -H 'Content-Type: application/x-amz-json-1.1' \
            -H "Authorization: AWS4-HMAC-SHA256 Credential=any/20270101/$region/secretsmanager/aws4_request"
        echo
    done
}
