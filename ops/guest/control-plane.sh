# shellcheck shell=bash
# A Kubernetes cluster with the guest as its only node. The control plane and CoreDNS run on the
# host, where they are much faster.

PODS=10.244.0.0/24
SERVICES=10.96.0.0/24

start_control_plane() {
  cd "$WORK" || return
  openssl ecparam -name prime256v1 -genkey -noout -out accounts.key
  echo 'admin,admin,admin,system:masters' >tokens.csv
  daemon etcd --data-dir etcd
  daemon kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates \
    --advertise-address "$HOST" --service-cluster-ip-range "$SERVICES" \
    --token-auth-file tokens.csv --authorization-mode RBAC --watch-cache=false \
    --kubelet-preferred-address-types InternalIP --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key
  eventually test -s certificates/apiserver.key

  export KUBECONFIG=$PAYLOAD/kubeconfig
  kubectl config set-cluster test --server "https://$HOST:6443" \
    --certificate-authority certificates/apiserver.crt --embed-certs
  kubectl config set-credentials admin --token admin
  kubectl config set-context test --cluster test --user admin
  kubectl config use-context test
  eventually kubectl get --raw /readyz

  local client=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
  daemon kube-scheduler "${client[@]}"
  daemon kube-controller-manager "${client[@]}" --node-monitor-grace-period 1h \
    --service-account-private-key-file accounts.key --root-ca-file certificates/apiserver.crt \
    --flex-volume-plugin-dir "$WORK/plugins"
  # It forwards nothing. Emulated pods start slowly, so only a long cache outlives a restart.
  cat >Corefile <<COREFILE
. {
  kubernetes cluster.local {
    kubeconfig $KUBECONFIG
    ttl 120
  }
  cache {
    success 1024 120
    denial 1024 5
  }
}
COREFILE
  daemon coredns
  cp "$(command -v kubelet)" "$(command -v kube-proxy)" "$PAYLOAD"
  cd "$REPOSITORY" || return
}

daemon() {
  "$@" >"$LOGS/$1.log" 2>&1 &
}

add_node() {
  ip route add "$PODS" via "$GUEST"
  ip route add "$SERVICES" via "$GUEST"
  # Certificates and tokens come from the host, whose clock the guest's would fall behind.
  while sleep 3; do date +@%s; done | remote xargs -n 1 date --set >/dev/null &
  guest start_kubelet "$HOST"
  for number in {0..14}; do
    kubectl create -f - <<YAML
apiVersion: v1
kind: PersistentVolume
metadata: { name: volume-$number }
spec:
  accessModes: [ReadWriteOnce]
  capacity: { storage: 10Gi }
  local: { path: /volumes/$number }
  nodeAffinity:
    required:
      nodeSelectorTerms: [{ matchExpressions: [{ key: kubernetes.io/hostname, operator: Exists }] }]
YAML
  done
  eventually kubectl wait --for condition=Ready node/guest
}

# Runs in the guest.
start_kubelet() {
  mkdir -p /volumes/{0..14}
  systemctl start containerd
  for image in idle conclave; do
    ctr --namespace k8s.io images import "$image.tar"
  done
  cat >kubelet.yaml <<YAML
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$1]
clusterDomain: cluster.local
resolvConf: ""
runtimeRequestTimeout: 15m
cpuCFSQuota: false
YAML
  systemd-run --unit kubelet /work/kubelet --kubeconfig /work/kubeconfig --config /work/kubelet.yaml
  systemd-run --unit kube-proxy /work/kube-proxy --kubeconfig /work/kubeconfig \
    --proxy-mode nftables --cluster-cidr "$PODS"
}
