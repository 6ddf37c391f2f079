#!/bin/sh
# A token from the issuer that the gateway of docs/how-to/workload-identity.md trusts.

set_up() {
    python "$(dirname "$FIXTURE")/../boto3/issuer.py" system:serviceaccount:shop:web > token
    echo "an image" > logo.png
}

after() {
    :
}

tear_down() {
    :
}
