"""An OpenID Connect provider for tests."""

import base64
import hashlib
import json
import secrets
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qsl, urlencode, urlsplit

from harness import run


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*args: str | Path, data: bytes = b"") -> bytes:
    return subprocess.run(("openssl", *args), input=data, capture_output=True, check=True).stdout


class Provider:
    """An identity provider on loopback with an RSA key and a P-521 key. Its sign-in page accepts everybody at once,
    with `claims`. Its token endpoint requires PKCE and the client `store` with `client_secret`. `userinfo` has
    the claims of its UserInfo endpoint, whose access token is the user's name."""

    client_secret = "s3cret+of:the/client"

    def __init__(self, folder: Path) -> None:
        self.key = folder / "key.pem"
        self.claims: dict[str, Any] = {}
        self.userinfo: dict[str, Any] = {}
        self.sign_outs: list[dict[str, str]] = []
        self.codes: dict[str, dict[str, str]] = {}
        run("openssl", "genpkey", "-algorithm", "RSA", "-out", self.key)
        modulus = run("openssl", "rsa", "-in", self.key, "-noout", "-modulus").stdout.strip().partition("=")[2]
        keys = [{"kty": "RSA", "use": "sig", "kid": "1", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}]
        self.ec_key = folder / "ec.pem"
        run("openssl", "ecparam", "-name", "secp521r1", "-genkey", "-noout", "-out", self.ec_key)
        point = openssl("pkey", "-in", self.ec_key, "-pubout", "-outform", "DER")[-132:]
        keys.append({"kty": "EC", "crv": "P-521", "kid": "2", "x": encode(point[:66]), "y": encode(point[66:])})
        documents: dict[str, Any] = {"/keys": {"keys": keys}}
        provider = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                url = urlsplit(self.path)
                if url.path == "/authorize":
                    self.respond(302, {}, Location=provider.authorize(dict(parse_qsl(url.query))))
                elif url.path == "/sign-out":
                    provider.sign_outs.append(dict(parse_qsl(url.query)))
                    self.respond(302, {}, Location=provider.sign_outs[-1]["post_logout_redirect_uri"])
                elif url.path == "/userinfo":
                    user = self.headers["Authorization"].removeprefix("Bearer ")
                    self.respond(200 if user.isalpha() else 401, {"sub": user} | provider.userinfo)
                else:
                    self.respond(200, documents.get(url.path))

            def do_POST(self) -> None:
                form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
                self.respond(*provider.redeem(form, self.headers.get("Authorization", "")))

            def respond(self, status: int, document: object, **headers: str) -> None:
                body = json.dumps(document).encode()
                self.send_response(status)
                for name, value in {"Content-Length": str(len(body)), **headers}.items():
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *args: object) -> None:
                pass

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.issuer = f"http://127.0.0.1:{self.server.server_port}"
        self.url = f"{self.issuer}/.well-known/openid-configuration"
        self.discovery: dict[str, Any] = {
            "issuer": self.issuer,
            "jwks_uri": f"{self.issuer}/keys",
            "authorization_endpoint": f"{self.issuer}/authorize",
            "token_endpoint": f"{self.issuer}/token",
            "userinfo_endpoint": f"{self.issuer}/userinfo",
            "end_session_endpoint": f"{self.issuer}/sign-out",
        }
        documents["/.well-known/openid-configuration"] = self.discovery
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def token(self, algorithm: str = "RS256", **claims: Any) -> str:
        """A token that is valid for five minutes, unless `claims` say otherwise."""
        claims = {"iss": self.issuer, "aud": "store", "sub": "eve", "exp": int(time.time()) + 300} | claims
        header = {"alg": algorithm, "kid": "2" if algorithm == "ES512" else "1"}
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, claims))
        return f"{signed}.{encode(self.sign(algorithm, signed.encode()))}"

    def sign(self, algorithm: str, message: bytes) -> bytes:
        if algorithm == "ES512":
            der = openssl("dgst", "-sha512", "-sign", self.ec_key, data=message)
            numbers = openssl("asn1parse", "-inform", "DER", data=der).splitlines()[1:]
            return b"".join(int(line.rpartition(b":")[2], 16).to_bytes(66, "big") for line in numbers)
        pss = ("-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:digest")
        return openssl("dgst", "-sha256", "-sign", self.key, *(pss if algorithm == "PS256" else ()), data=message)

    def authorize(self, request: dict[str, str]) -> str:
        """The URL that the browser is sent back to."""
        code = secrets.token_urlsafe()
        self.codes[code] = request
        return f"{request['redirect_uri']}?{urlencode({'code': code, 'state': request['state']})}"

    def redeem(self, form: dict[str, str], authorization: str) -> tuple[int, dict[str, str]]:
        client = urlencode({"store": self.client_secret}).replace("=", ":")
        if self.discovery.get("token_endpoint_auth_methods_supported") == ["client_secret_post"]:
            is_client = form.get("client_secret") == self.client_secret
        else:
            is_client = authorization == f"Basic {base64.b64encode(client.encode()).decode()}"
        if not is_client:
            return 401, {"error": "invalid_client"}
        request = self.codes.pop(form["code"], {})
        challenge = encode(hashlib.sha256(form["code_verifier"].encode()).digest())
        if (request.get("code_challenge"), request.get("redirect_uri")) != (challenge, form["redirect_uri"]):
            return 400, {"error": "invalid_grant"}
        claims = {"sub": "eve", "nonce": request["nonce"]} | self.claims
        return 200, {"id_token": self.token(**claims), "access_token": claims["sub"]}
