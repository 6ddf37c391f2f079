"""The chart's hook generates its Secrets once, and no later operation of Helm or Argo CD changes them."""

import base64
import json
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from harness import eventually
from simulated import REPOSITORY, RefusedError, Release, resource

# The last chart that had the Secrets in its manifest.
RENDERING_CHART = REPOSITORY / "crates/cairn-operator/fixtures/chart-0.7.0.tgz"
EMBEDDED = "--set=mode=directories,admin.tlsSecret="
ROOT, TOKEN, TLS = "cairn-root", "cairn-admin-token", "cairn-admin-tls"
HOOK = "jobs,roles,rolebindings,serviceaccounts --selector=app.kubernetes.io/component=secrets"


def values(release: Release) -> dict[str, dict[str, str]]:
    return {one["metadata"]["name"]: one["data"] for one in release.items("secrets --selector=app.kubernetes.io/component=admin")}


def change(release: Release, name: str, **texts: str) -> None:
    release.kubectl(f"patch secret {name} --patch", json.dumps({"stringData": texts}))


def helm(release: Release, arguments: str) -> str:
    return release.plane.run("helm", *arguments.split(), f"--namespace={release.namespace}")


def uninstall(release: Release) -> None:
    release.uninstall()
    eventually("only the root key is left", lambda: set(values(release)) == {ROOT})


def test_the_secrets_last_as_long_as_the_release_and_the_root_key_longer(release: Release) -> None:
    release.helm("install", EMBEDDED, values={"commonAnnotations": {"note": "$(HOME) $$"}})
    first = values(release)
    assert {name: set(data) for name, data in first.items()} == {
        ROOT: {"accessKeyID", "secretAccessKey"},
        TOKEN: {"tokens"},
        TLS: {"ca.crt", "tls.crt", "tls.key"},
    }
    assert not release.items(HOOK)
    release.helm("upgrade", EMBEDDED, "--reuse-values")
    assert "kind: Job" not in helm(release, "get hooks cairn"), "the upgrade has waited for a pod without need"
    assert "kind: Secret" not in helm(release, "get manifest cairn")
    assert values(release) == first

    uninstall(release)
    release.helm("install", EMBEDDED)
    second = values(release)
    assert second[ROOT] == first[ROOT] and second[TOKEN] != first[TOKEN] and second[TLS] != first[TLS]


def test_an_upgrade_generates_only_what_is_missing_and_a_rollback_revives_nothing(release: Release) -> None:
    release.helm("install", EMBEDDED)
    change(release, TOKEN, tokens=f"operator {'1' * 64}\n")
    before = values(release)
    change(release, ROOT, secretAccessKey=" ")
    release.kubectl(f"delete secret {TLS}")
    release.helm("upgrade", EMBEDDED)
    after = values(release)
    assert after[TOKEN] == before[TOKEN] and after[TLS] != before[TLS]
    assert after[ROOT]["accessKeyID"] == before[ROOT]["accessKeyID"]
    assert len(base64.b64decode(after[ROOT]["secretAccessKey"])) == 40 and after[ROOT] != before[ROOT]
    helm(release, "rollback cairn 1")
    assert values(release) == after


@pytest.mark.parametrize("server_side", ["true", "false"])
def test_rendered_secrets_survive_an_upgrade_and_its_rollback(release: Release, server_side: str) -> None:
    release.helm("install", EMBEDDED, f"--server-side={server_side}", chart=RENDERING_CHART)
    before = values(release)
    assert set(before) == {ROOT, TOKEN, TLS}
    for _ in range(2):
        release.helm("upgrade", EMBEDDED, "--reuse-values")
        assert values(release) == before
        helm(release, "rollback cairn")
        assert values(release) == before
    release.helm("upgrade", EMBEDDED)
    uninstall(release)


def test_without_lookups_the_hook_protects_rendered_secrets_from_pruning(release: Release) -> None:
    options = [EMBEDDED, "--kube-version=1.34.0"]
    release.kubectl("apply --filename=-", stdin=release.helm("template", *options, chart=RENDERING_CHART))
    before = values(release)
    # Argo CD runs the hook before it prunes.
    release.kubectl("apply --filename=-", stdin=release.helm("template", *options, "--show-only=templates/secrets.yaml"))
    release.kubectl("wait --for=condition=Complete jobs --all --timeout=60s")
    for secret in release.items(f"secrets {ROOT} {TOKEN} {TLS}"):
        assert "Prune=false" in secret["metadata"]["annotations"]["argocd.argoproj.io/sync-options"]
    # The finished Job still exists, and its pod template is immutable.
    release.kubectl("apply --filename=-", stdin=release.helm("template", *options, "--set=image.tag=next"))
    release.kubectl("wait --for=condition=Complete jobs --all --timeout=60s")
    assert values(release) == before

    question = f"auth can-i --as=system:serviceaccount:{release.namespace}:cairn-secrets"
    release.kubectl(f"{question} get secret/{ROOT}")
    for request in ["get secret/key", "list secrets", "create secrets", f"delete secret/{ROOT}"]:
        with pytest.raises(RefusedError):
            release.kubectl(f"{question} {request}")


def generate(release: Release, runs: int) -> list[str]:
    """Runs the hook's command several times at once, and returns the logs."""
    config = release.plane.directory / release.namespace
    context = {"name": "own", "context": {"cluster": "test", "user": "admin", "namespace": release.namespace}}
    config.write_text(json.dumps({"current-context": "own", "contexts": [context]}))
    paths = os.pathsep.join([str(config), str(release.plane.directory / ".kube/config")])
    command = f"cairn chart-secrets --root-key={ROOT} --admin-token={TOKEN} --admin-tls={TLS} --admin-service=a --metadata={{}}"
    with ThreadPoolExecutor(runs) as pool:
        return list(pool.map(lambda _: release.plane.output(f"{command} 2>&1", KUBECONFIG=paths), range(runs)))


def test_of_simultaneous_runs_one_writes_each_value(release: Release) -> None:
    release.create(resource("v1", "Secret", TOKEN))
    logs = "".join(generate(release, 8))
    assert [logs.count(key) for key in ("secretAccessKey", "tokens", "tls.key")] == [1, 1, 1], logs


def test_a_certificate_without_its_key_is_not_replaced(release: Release) -> None:
    release.create(resource("v1", "Secret", TLS, stringData={"tls.crt": "own"}))
    with pytest.raises(AssertionError, match=rf"the Secret {TLS} lacks tls\.key"):
        generate(release, 1)
    assert set(release.items(f"secret {TLS}")[0]["data"]) == {"tls.crt"}
