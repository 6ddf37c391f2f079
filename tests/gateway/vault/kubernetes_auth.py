"""A gateway logs in to a real Vault, which has a real Kubernetes API server review the service account's token."""

import secrets

from gateway.vault.vault_server import StartingGateway, Vault, assert_fails, put_encrypted, write_secret
from harness import Gateway, Machine, eventually


class KubernetesAuth(Machine):
    def start_api_server(self) -> str:
        port, token = self.free_port(), secrets.token_hex(16)
        etcd, peer = (f"http://{self.free_address()}" for _ in range(2))
        urls = [f"--listen-client-urls={etcd}", f"--advertise-client-urls={etcd}", f"--listen-peer-urls={peer}"]
        self.spawn("etcd", ["etcd", "--unsafe-no-fsync", "--data-dir=etcd", *urls])
        self.output(f"openssl genrsa -out accounts.pem 2048; echo {token},admin,admin,system:masters > tokens.csv")
        options = f"""--etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={port} --tls-cert-file=server.pem
            --tls-private-key-file=server.key --token-auth-file=tokens.csv --authorization-mode=RBAC
            --service-account-key-file=accounts.pem --service-account-signing-key-file=accounts.pem
            --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range=10.0.0.0/24
            --endpoint-reconciler-type=none"""
        self.spawn("kube-apiserver", ["kube-apiserver", *options.split()])
        address = f"https://127.0.0.1:{port}"
        self.kubectl = f"kubectl --server={address} --certificate-authority=ca.pem --token={token}"
        eventually("the API server is ready", lambda: self.shell(f"{self.kubectl} get namespace default").returncode == 0)
        return address

    def token_of(self, account: str, audience: str = "vault") -> str:
        return self.output(f"{self.kubectl} create token {account} --audience={audience}")

    def test_only_the_bound_service_account_starts_a_gateway(self) -> None:
        vault = Vault(self)
        api_server = self.start_api_server()
        self.output(f"for name in vault cairn-gateway other; do {self.kubectl} create serviceaccount $name; done")
        binding = "vault --clusterrole=system:auth-delegator --serviceaccount=default:vault"
        self.output(f"{self.kubectl} create clusterrolebinding {binding}")
        vault.call("sys/auth/kubernetes", type="kubernetes")
        vault.call(
            "auth/kubernetes/config",
            kubernetes_host=api_server,
            kubernetes_ca_cert=(self.directory / "ca.pem").read_text(),
            token_reviewer_jwt=self.output(f"{self.kubectl} create token vault").strip(),
            disable_local_ca_jwt=True,
        )
        bound = {"bound_service_account_names": "cairn-gateway", "bound_service_account_namespaces": "default"}
        vault.call("auth/kubernetes/role/cairn", audience="vault", token_policies="gateway", token_type="batch", **bound)
        vault.master_key("add wrapped")
        login = f"--vault-address {vault.address} --vault-ca ca.pem --vault-kubernetes-jwt-file jwt --vault-kubernetes-role"
        options = f"--data store --master-key-file wrapped {login} cairn"

        write_secret(self, "jwt", self.token_of("cairn-gateway", audience="another"))
        assert_fails(self, f"cairn doctor {options}", "403", "audience")
        assert_fails(self, f"cairn serve {options}-typo", "invalid role name")
        write_secret(self, "jwt", self.token_of("other"))
        starting = StartingGateway(self, options)
        starting.wait_for_readiness("service account name not authorized")
        write_secret(self, "jwt", self.token_of("cairn-gateway"))
        starting.wait_for_readiness("200 ready")
        starting.stop()

        # The mode of the token that Kubernetes mounts by default.
        (self.directory / "jwt").chmod(0o644)
        gateway = Gateway(self, "store", f"cairn serve {options}")
        put_encrypted(gateway, "object")
        self.output(f"{self.kubectl} delete serviceaccount cairn-gateway")
        eventually("the login is denied", lambda: "403" in self.shell(f"cairn doctor {options}").stdout)
        self.assertTrue(gateway.has("object"))
