"""Requests to the web console's API, without a browser."""

import http.client
import json
from typing import Any
from urllib.parse import urlsplit


def send(url: str, method: str = "GET", body: str | bytes | None = None, headers: dict[str, str] | None = None) -> Any:
    """One request without redirects. The response has its body in `data`."""
    parts = urlsplit(url)
    connection = http.client.HTTPConnection(parts.netloc, timeout=60)
    connection.request(method, f"{parts.path}?{parts.query}".rstrip("?"), body, headers or {})
    response: Any = connection.getresponse()
    response.data = response.read()
    connection.close()
    return response


def post_keys(url: str, access_key: str, secret_key: str, **headers: str) -> Any:
    form = json.dumps({"access_key": access_key, "secret_key": secret_key})
    return send(f"{url}api/sign-in", "POST", form, {"x-csrf-token": "none", **headers})


def sign_in(url: str, *keys: str) -> dict[str, str]:
    """The headers of a session's requests."""
    response = post_keys(url, *keys)
    assert response.status == 200, response.data
    assert keys[1].encode() not in response.data + str(response.headers).encode()
    cookie = response.headers.get_all("set-cookie")[0]
    assert "HttpOnly" in cookie
    return {"Cookie": cookie.split(";")[0], "x-csrf-token": json.loads(response.data)["session"]["csrf_token"]}
