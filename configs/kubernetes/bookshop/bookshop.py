#!/usr/bin/env python3
"""One service of a small bookshop: frontpage calls details and reviews, and reviews v2 and v3 call ratings."""

import argparse
import html
import http.client
import json
import signal
import sys
import threading
import urllib.parse
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

# Headers propagated with each call, so that routes can match the user and spans join into one trace.
PROPAGATED = ("end-user", "traceparent", "tracestate", "x-request-id")
# Seconds per attempt. frontpage's two attempts together end before reviews v2 times out on its call to ratings.
PAGE_TIMEOUT = 3
RATINGS_TIMEOUT = {"v2": 10, "v3": 2.5}
STAR_COLORS = {"v2": "black", "v3": "red"}

BOOK = {"title": "The Time Machine", "author": "H. G. Wells", "year": 1895}
REVIEWS = ["Short, and ahead of its time.", "The ending stays with you."]


def fetch(address: str, path: str, headers: dict[str, str], timeout: float) -> Any:
    """The JSON response of another service, or `None` if the call fails."""
    connection = http.client.HTTPConnection(address, timeout=timeout)
    try:
        connection.request("GET", path, headers=headers)
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else None
    except (OSError, ValueError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def reviews(args: argparse.Namespace, headers: dict[str, str]) -> dict[str, Any]:
    """Returns the reviews, with a rating in v2 and later."""
    found = {"version": args.version, "reviews": REVIEWS}
    if args.version in RATINGS_TIMEOUT:
        found["rating"] = fetch(args.ratings, "/ratings", headers, RATINGS_TIMEOUT[args.version])
    return found


def page(args: argparse.Namespace, headers: dict[str, str]) -> str:
    """The front page, with an error message in place of each part whose service fails."""

    def text(value: object) -> str:
        return html.escape(str(value))

    book = fetch(args.details, "/details", headers, PAGE_TIMEOUT)
    found = fetch(args.reviews, "/reviews", headers, PAGE_TIMEOUT) or fetch(args.reviews, "/reviews", headers, PAGE_TIMEOUT)
    parts = [f"Signed in as {text(headers['end-user'])}." if "end-user" in headers else "Not signed in."]
    parts.append(f"{text(book['title'])}, by {text(book['author'])} ({text(book['year'])})" if book else "Details are unavailable.")
    parts += [*map(text, found["reviews"]), f"Served by reviews {text(found['version'])}."] if found else ["Reviews are unavailable."]
    if found and found.get("rating"):
        parts.append(f'<span style="color: {STAR_COLORS[found["version"]]}">{"★" * found["rating"]["stars"]}</span>')
    elif found and "rating" in found:
        parts.append("Ratings are unavailable.")
    return "<!doctype html>\n<title>Bookshop</title>\n<h1>Bookshop</h1>\n" + "".join(f"<p>{part}</p>\n" for part in parts)


class Handler(BaseHTTPRequestHandler):
    """Serves one service."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    args: argparse.Namespace

    def reply(self, status: int, body: str, content_type: str = "application/json", **headers: str) -> None:
        """Sends a complete response."""
        encoded = body.encode()
        self.send_response(status)
        for name, value in {"content_type": content_type, "content_length": str(len(encoded)), **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(encoded)

    def do_GET(self) -> None:
        """Routes a request. `/login?user=NAME` signs in without a password; unknown paths get the service's content."""
        url = urllib.parse.urlsplit(self.path)
        headers = {name: self.headers[name] for name in PROPAGATED if name in self.headers}
        service = self.args.service
        if url.path == "/health":
            self.reply(200, json.dumps({"status": f"{service} is healthy"}))
        elif service == "details":
            self.reply(200, json.dumps(BOOK))
        elif service == "ratings":
            self.reply(200, json.dumps({"stars": 4}))
        elif service == "reviews":
            self.reply(200, json.dumps(reviews(self.args, headers)))
        elif url.path in ("/login", "/logout"):
            user = urllib.parse.quote(dict(urllib.parse.parse_qsl(url.query)).get("user", ""))
            self.reply(303, "", location="/", set_cookie=f"user={user}; Path=/")
        else:
            cookies = dict(item.strip().partition("=")[::2] for item in self.headers.get("cookie", "").split(";"))
            if cookies.get("user"):
                headers["end-user"] = cookies["user"]
            self.reply(200, page(self.args, headers), "text/html; charset=utf-8")


def main() -> None:
    """Serves until SIGTERM."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("service", choices=["frontpage", "details", "reviews", "ratings"])
    parser.add_argument("--version", choices=["v1", "v2", "v3"], default="v1", help="the version of reviews")
    parser.add_argument("--bind", default="127.0.0.1", metavar="IP")
    parser.add_argument("--port", type=int, nargs="+", default=[9080])
    for upstream in ("details", "reviews", "ratings"):
        parser.add_argument(f"--{upstream}", default=f"{upstream}:9080", metavar="HOST:PORT")
    Handler.args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    for port in Handler.args.port:
        threading.Thread(target=ThreadingHTTPServer((Handler.args.bind, port), Handler).serve_forever, daemon=True).start()
    signal.pause()


if __name__ == "__main__":
    main()
