#!/bin/sh
# Stands in for a kubelet, for the pods of the chart's hooks only. It runs each pod's command on this machine with the pod's service
# account, and reports the result. The output goes to ~/.kube/NAMESPACE.ACCOUNT.log. It needs cairn and kubectl on PATH, and an
# administrator of the cluster `test` in ~/.kube/config.
set -u

run() {
    namespace=$1 pod=$2 account=$3
    config=$HOME/.kube/$namespace.$pod log=$HOME/.kube/$namespace.$account.log
    cat > "$config" <<END
current-context: pod
contexts: [{name: pod, context: {cluster: test, user: pod, namespace: $namespace}}]
users: [{name: pod, user: {token: "$(kubectl --namespace "$namespace" create token "$account")"}}]
END
    phase=Succeeded
    kubectl --namespace "$namespace" get pod "$pod" --output 'jsonpath={range .spec.containers[0].args[*]}{@}{"\n"}{end}' |
        sed 's/\$\$/$/g' | KUBECONFIG=$config:$HOME/.kube/config xargs --delimiter='\n' cairn > "$log" 2>&1 || phase=Failed
    cat "$log"
    kubectl --namespace "$namespace" patch pod "$pod" --subresource=status --patch "{\"status\": {\"phase\": \"$phase\"}}"
}

# The watch ends when the API server restarts.
while true; do
    kubectl get pods --all-namespaces --selector='app.kubernetes.io/component in (check,secrets)' \
        --field-selector=status.phase=Pending --watch --output-watch-events \
        --output 'jsonpath={.type} {.object.metadata.namespace} {.object.metadata.name} {.object.spec.serviceAccountName}{"\n"}' |
        while read -r event namespace pod account; do
            if [ "$event" = ADDED ]; then run "$namespace" "$pod" "$account" < /dev/null; fi
        done
    sleep 1
done
