"""Stands in for COSI's controller and sidecar, whose Go modules are not all published. grpcurl makes the sidecar's calls."""

import json
from typing import Any

import images
import release
from commands import apply, get, kubectl, resource, run, setting

API_VERSION = "objectstorage.k8s.io/v1alpha1"
APPROVAL = "https://github.com/kubernetes/enhancements/tree/master/keps/sig-storage/1979-object-storage-support"
NAMESPACE = "default"


def install() -> None:
    crds = kubectl(f"annotate --local --filename={setting('COSI_CRDS')} api-approved.kubernetes.io={APPROVAL} --output=json")
    run("kubectl", "apply", "--server-side", "--filename=-", stdin=crds)
    kubectl(f"wait --for=condition=Established --filename={setting('COSI_CRDS')}")
    run("helm", "upgrade", "cairn", release.CHART, "--reuse-values", f"--set=cosi.enabled=true,cosi.sidecarImage={images.COSI}")
    release.wait_until_ready()


def call(method: str, **request: Any) -> Any:
    """Calls the driver from the sidecar's container, through the pod's socket."""
    grpcurl = "exec deployment/cairn-cosi --container=sidecar -- /grpcurl -plaintext -import-path / -proto cosi.proto -d"
    socket = "unix:///var/lib/cosi/cosi.sock"
    return json.loads(kubectl(grpcurl, json.dumps(request), socket, f"cosi.v1alpha1.Provisioner/Driver{method}"))


def create(kind: str, name: str, **spec: Any) -> str:
    """Returns the new resource's UID."""
    apply(resource(API_VERSION, kind, name, spec=spec), namespace=NAMESPACE)
    return str(get(f"--namespace={NAMESPACE} {kind}.objectstorage.k8s.io/{name}")["metadata"]["uid"])


def claim(name: str) -> str:
    """Returns the ID of the claim's bucket."""
    spec = {"bucketClassName": "cairn", "protocols": ["s3"]}
    uid, bucket_class = create("BucketClaim", name, **spec), get("bucketclass/cairn")
    spec |= {field: bucket_class[field] for field in ("driverName", "deletionPolicy")}
    create("Bucket", f"bucket-{uid}", bucketClaim={"namespace": NAMESPACE, "name": name, "uid": uid}, **spec)
    bucket_id = str(call("CreateBucket", name=f"bucket-{uid}")["bucketId"])
    status = json.dumps({"status": {"bucketReady": True, "bucketID": bucket_id}})
    kubectl(f"patch buckets.objectstorage.k8s.io/bucket-{uid} --subresource=status --type=merge --patch", status)
    return bucket_id


def grant(claim_name: str, bucket_id: str, access_class: str) -> Any:
    """Returns the driver's response for a new BucketAccess."""
    name = f"{claim_name}-{access_class}"
    uid = create("BucketAccess", name, bucketClaimName=claim_name, bucketAccessClassName=access_class, credentialsSecretName=name)
    parameters = get(f"bucketaccessclass/{access_class}")["parameters"]
    return call("GrantBucketAccess", bucketId=bucket_id, name=f"ba-{uid}", parameters=parameters)
