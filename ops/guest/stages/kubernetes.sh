# shellcheck shell=bash
# docs/operate/kubernetes.md and docs/use/orchestrators.md#agent-injector. Helm, kubectl and the CLI run on the host.
source ops/guest/control-plane.sh

main() {
  PATH=$PAYLOAD/target/dist:$PATH
  step 'Build the images' build_images
  step 'Start the control plane' start_control_plane
  step 'Boot' boot
  step 'Start the kubelet' add_node
  step 'Install the chart' install_chart
  step 'Log in' log_in
  step 'Inject the agent into a pod' inject_agent
  step 'Upgrade under writes' under_writes upgrade
  step 'Scale down under writes' under_writes scale_down
  step 'Scale up under writes' under_writes scale_up
  step 'Reinstall the chart' reinstall
}

install_chart() {
  kubectl create namespace conclave
  kubectl label namespace conclave pod-security.kubernetes.io/enforce=restricted
  install_release
}

install_release() {
  local values=image.tag=test,image.pullPolicy=Never,server.antiAffinity=false
  values+=,readReplicas=1,injector.replicas=1,server.resources.requests.cpu=50m
  follow operate/kubernetes 'helm install' "s|registry.example.com/conclave|localhost/conclave,$values --timeout 1h|"
}

log_in() {
  cd "$WORK" || return
  follow operate/kubernetes 'port-forward'
  follow operate/kubernetes 'recovery/init'
  cd "$REPOSITORY" || return
  kubectl -n conclave exec conclave-0 -- conclave status
  eventually prints '\.snap$' kubectl -n conclave exec conclave-0 -- ls /vault/local/backups
  prints . kubectl -n conclave get configmap conclave-cluster -o 'jsonpath={.data.cluster_id}'
  use_service
}

# A forwarded port ends with its pod.
use_service() {
  CONCLAVE_ADDR=https://$(kubectl -n conclave get service conclave -o jsonpath='{.spec.clusterIP}'):8200
  export CONCLAVE_TLS_SERVER_NAME=conclave
}

inject_agent() {
  follow reference/auth/kubernetes 'own-namespace'
  # With this, the agent need not wait for its next poll.
  conclave policy write own-namespace - <<POLICY
$(conclave policy read own-namespace)
path "sys/events/subscribe/*" { capabilities = ["read"] }
POLICY
  kubectl create namespace shop
  eventually kubectl -n shop get serviceaccount default
  example use/orchestrators 'kind: Pod' | sed 's|image: web|image: localhost/pause, imagePullPolicy: Never|' |
    kubectl create -f -
  kubectl -n shop wait --for condition=Ready --timeout 1h pod/web
  prints '^PASSWORD=correct-horse$' injected_secret
}

injected_secret() {
  kubectl -n shop exec web -c web -- cat /vault/secrets/database
}

# Runs a command while a client writes through the Service. No write may fail, and none is retried.
under_writes() {
  local writes=$LOGS/writes-$1.log writer
  touch "$WORK/writing"
  while [ -e "$WORK/writing" ] && sleep 1; do
    curl -sS --max-time 120 --cacert "$CONCLAVE_CACERT" --connect-to "::${CONCLAVE_ADDR#https://}" \
      -H "X-Vault-Token: $CONCLAVE_TOKEN" -d '{"data": {"a": "b"}}' -w " $(date +%T) %{http_code}\n" \
      https://conclave:8200/v1/secret/data/load 2>&1 | tr -d '\n' || true
    echo
  done >"$writes" &
  writer=$!
  "$@"
  rm "$WORK/writing"
  wait "$writer"
  grep -c ' 200$' "$writes"
  if grep -v ' 200$' "$writes"; then return 1; fi
}

change_release() {
  helm upgrade conclave ops/helm/conclave -n conclave --reuse-values --wait --timeout 1h "$@"
}

upgrade() {
  change_release --set-string server.podLabels.upgraded=yes
  kubectl -n conclave rollout status --timeout 1h statefulset/conclave statefulset/conclave-replica
  test "$(kubectl -n conclave get pods -l upgraded=yes -o name | wc -l)" = 4
  rotate_secret upgraded
}

rotate_secret() {
  conclave kv put secret/shop/database "password=$1"
  eventually prints "^PASSWORD=$1$" injected_secret
}

scale_down() {
  change_release --set voters=1,readReplicas=0
  kubectl -n conclave wait --for delete --timeout 1h pod/conclave-{1,2,replica-0}
  eventually has_voters 1
}

scale_up() {
  change_release --set voters=3
  eventually has_voters 3
}

reinstall() {
  helm uninstall conclave -n conclave
  # Too short for a voter that waits for the others.
  kubectl -n conclave wait --for delete --timeout 4m pod --all
  install_release
  use_service
  eventually prints '^upgraded$' conclave kv get -field=password secret/shop/database
  rotate_secret reinstalled
}
