"""A web server on port 9002. SIGTERM closes the port and lets open requests finish."""

import signal
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Type", "text/plain; version=0.0.4")
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, *_):
        pass


# All proxies connect at the same moment, and Python's default backlog of 5 would drop some of them.
ThreadingHTTPServer.request_queue_size = 128
server = ThreadingHTTPServer(("", 9002), Handler)
server.daemon_threads = False
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever(0.02)
server.server_close()
