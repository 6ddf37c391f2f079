"""etcd, the API server, the controller manager, the scheduler and CoreDNS. They run outside the nodes, with stock timeouts."""

import secrets

from commands import CONTROL_PLANE, KUBECONFIG, NAMESPACE, SERVICE_RANGE, STATE, WAIT_SECONDS, kubectl, shell, start, write
from harness import eventually

CA, CERTIFICATE, KEY, TOKENS = (STATE / name for name in ("ca.crt", "api.crt", "api.key", "tokens.csv"))
API_SERVER_PID = STATE / "kube-apiserver.pid"


def create_credentials() -> None:
    request = "openssl req -x509 -days 30 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    shell(f"""
        {request} -subj /CN=ca -addext keyUsage=keyCertSign -keyout {STATE}/ca.key -out {CA}
        {request} -subj /CN=api -keyout {KEY} -out {CERTIFICATE} -CA {CA} -CAkey {STATE}/ca.key \
          -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{CONTROL_PLANE},IP:10.96.0.1,DNS:kubernetes.default.svc
    """)
    token = secrets.token_hex(16)
    write(TOKENS, f"{token},admin,admin,system:masters\n")
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": "test", "cluster": {"server": f"https://{CONTROL_PLANE}:6443", "certificate-authority": str(CA)}}],
        "users": [{"name": "admin", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin", "namespace": NAMESPACE}}],
        "current-context": "test",
    }
    write(KUBECONFIG, config).chmod(0o600)


def start_daemon(command: str) -> int:
    return start(command.split()[0], *command.split()).pid


def start_api_server() -> None:
    # No kube-proxy runs here, so the API server must call webhooks at their pods' addresses.
    pid = start_daemon(f"""
        kube-apiserver --etcd-servers=http://127.0.0.1:2379 --bind-address={CONTROL_PLANE} --advertise-address={CONTROL_PLANE}
        --tls-cert-file={CERTIFICATE} --tls-private-key-file={KEY} --token-auth-file={TOKENS} --authorization-mode=RBAC
        --service-account-key-file={CERTIFICATE} --service-account-signing-key-file={KEY}
        --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range={SERVICE_RANGE}
        --kubelet-preferred-address-types=InternalIP --enable-aggregator-routing
    """)
    write(API_SERVER_PID, pid)
    eventually("the API server is ready", lambda: kubectl("get --raw /readyz"), WAIT_SECONDS)


def start_all() -> None:
    # A bridge without its own MAC address changes it when a node leaves.
    shell(f"""
        ip link add nodes address 02:00:00:00:00:01 type bridge
        ip address add {CONTROL_PLANE}/24 dev nodes
        ip link set nodes up
        ip link add nowhere type bridge
    """)
    create_credentials()
    start_daemon(f"etcd --unsafe-no-fsync --data-dir={STATE}/etcd")
    start_api_server()
    common = f"--kubeconfig={KUBECONFIG} --leader-elect=false --secure-port=0"
    start_daemon(f"kube-controller-manager {common} --root-ca-file={CA} --flex-volume-plugin-dir={STATE}/plugins")
    start_daemon(f"kube-scheduler {common}")
    corefile = f". {{\n errors\n kubernetes cluster.local {{\n  kubeconfig {KUBECONFIG} test\n }}\n}}\n"
    start_daemon(f"coredns -conf {write(STATE / 'Corefile', corefile)}")
    kubectl(f"create namespace {NAMESPACE}")
