"""The web server that runs on each host, under `chisme run`.

Usage: program.py PORT STATUS_FILE. Responds with the HTTP status in that file, or with 401 if the
request lacks the health check header.
"""

import http.server
import socketserver
import sys
from pathlib import Path


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_allowed = self.headers["X-Probe"] == "chaos"
        self.send_response(int(Path(sys.argv[2]).read_text()) if is_allowed else 401)
        self.end_headers()

    def log_message(self, *_: object) -> None:
        pass


if __name__ == "__main__":
    socketserver.TCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("", int(sys.argv[1])), Handler).serve_forever()
