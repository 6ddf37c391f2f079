"""HTTP servers that receive or forward a gateway's requests."""

import http.server
import os
import signal
import ssl
import threading

from .sandbox import Sandbox


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_: object) -> None:
        """A gateway closes a connection whose response it does not need."""


def serve_http(machine: Sandbox, handler: type[http.server.BaseHTTPRequestHandler], tls: ssl.SSLContext | None = None) -> int:
    """Serves in threads of this process, and returns the port."""
    server = Server(("127.0.0.1", machine.free_port()), handler)
    if tls:
        server.socket = tls.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    machine.addCleanup(server.server_close)
    machine.addCleanup(server.shutdown)
    return server.server_port


def nginx(machine: Sandbox, http: str) -> None:
    """Starts nginx with one worker and this text in its `http` block."""
    paths = "".join(f"{kind}_temp_path .;" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    http = f"access_log off; keepalive_requests 1000000; {paths} {http}"
    text = f"daemon off; pid pid; events {{ worker_connections 1024; }} http {{ {http} }}"
    (machine.directory / "nginx.conf").write_text(text)
    command = [os.environ["CAIRN_TEST_NGINX"], "-p", str(machine.directory), "-e", "stderr", "-c", "nginx.conf"]
    # The worker would outlive a killed master process.
    machine.spawn("nginx", command, stop_signal=signal.SIGINT)
