"""An application's pod uses a Bucket through its Secret, the cluster's DNS and the chart's Service."""

import unittest

import images
import release
from commands import WAIT_SECONDS, apply, get, is_ready, kubectl, resource
from harness import eventually

BUCKET = "--namespace=default buckets.apps.cozystack.io/my-data"


def curl(arguments: str, is_signed: bool = True) -> str:
    signature = '--aws-sigv4 aws:amz:us-east-1:s3 --user "$accessKeyID:$accessSecretKey" -H x-amz-content-sha256:UNSIGNED-PAYLOAD'
    # kube-proxy may route to a new pod later than the pod turns ready.
    retries = "--connect-timeout 2 --retry 60 --retry-delay 1 --retry-all-errors"
    script = f"curl --silent --show-error {retries} {signature if is_signed else ''} {arguments}"
    return kubectl("--namespace=default exec application -- sh -c", script)


class Pods(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        apply(resource("apps.cozystack.io/v1alpha1", "Bucket", "my-data"), namespace="default")
        eventually("the Bucket is ready", lambda: is_ready(get(BUCKET)), WAIT_SECONDS)
        cls.url = f"{get(BUCKET)['status']['endpoint']}/my-data/greeting"
        container = {"name": "main", "image": images.TOOLBOX, "envFrom": [{"secretRef": {"name": "my-data-credentials"}}]}
        apply(resource("v1", "Pod", "application", spec={"containers": [container]}), namespace="default")
        eventually("the application's pod is ready", lambda: is_ready(get("--namespace=default pod/application")), WAIT_SECONDS)
        curl(f"--fail -X PUT -H content-type:text/plain --data 'from a pod' {cls.url}")

    def test_the_key_in_the_secret_reads_the_object(self) -> None:
        self.assertEqual(curl(self.url), "from a pod")

    def test_an_anonymous_request_is_refused(self) -> None:
        self.assertRegex(curl(self.url, is_signed=False), "<Code>(AccessDenied|NoSuchBucket)</Code>")

    def test_admin_commands_need_no_flags_in_the_gateway(self) -> None:
        self.assertIn("lucerne", kubectl("exec service/cairn -- cairn admin zone status"))

    def test_the_object_outlives_the_gateway(self) -> None:
        kubectl(f"delete pod --selector={release.GATEWAYS}")
        release.wait_until_ready(is_clustered=False)
        self.assertEqual(curl(self.url), "from a pod")
