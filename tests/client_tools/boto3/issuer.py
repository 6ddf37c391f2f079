"""A mock OpenID Connect issuer with an RSA key, made with `openssl`.

The gateway under test reads its keys from `jwks.json` in the working directory. `issuer.py SUBJECT` prints a token.
"""

import base64
import json
import pathlib
import subprocess
import sys
import time

ISSUER = "https://login.example.com"
KEY_FILE = pathlib.Path("issuer-key.pem")


def _encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _openssl(*arguments: str | pathlib.Path, data: bytes | None = None) -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def _publish_key() -> None:
    _openssl("genrsa", "-out", KEY_FILE, "2048")
    modulus = bytes.fromhex(_openssl("rsa", "-in", KEY_FILE, "-noout", "-modulus").decode().split("=")[1])
    key = {"kty": "RSA", "use": "sig", "alg": "RS256", "kid": "test", "n": _encode(modulus), "e": "AQAB"}
    pathlib.Path("jwks.json").write_text(json.dumps({"keys": [key]}))


def token(subject: str, **claims: object) -> str:
    """Returns a token that is valid for ten minutes, unless `claims` say otherwise."""
    if not KEY_FILE.exists():
        _publish_key()
    claims = {"iss": ISSUER, "sub": subject, "aud": ["cairn"], "exp": int(time.time()) + 600, **claims}
    message = ".".join(_encode(json.dumps(part).encode()) for part in ({"alg": "RS256", "kid": "test"}, claims))
    return f"{message}.{_encode(_openssl('dgst', '-sha256', '-sign', KEY_FILE, data=message.encode()))}"


if __name__ == "__main__":
    print(token(sys.argv[1]))
