"""A proxy that makes a server on loopback seem distant."""

import contextlib
import queue
import socket
import threading
import time

from harness import Sandbox


class Delay:
    """Adds `seconds` to each round trip. Pipelined messages wait together, as on a long link."""

    def __init__(self, machine: Sandbox, server_port: int) -> None:
        self.port = machine.free_port()
        self.seconds = 0.0
        listener = socket.create_server(("127.0.0.1", self.port))
        machine.addCleanup(listener.close)
        threading.Thread(target=self.accept, args=(listener, server_port), daemon=True).start()

    def accept(self, listener: socket.socket, server_port: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                client = listener.accept()[0]
                server = socket.create_connection(("127.0.0.1", server_port))
                for source, target in [(client, server), (server, client)]:
                    link: queue.SimpleQueue[tuple[float, bytes]] = queue.SimpleQueue()
                    threading.Thread(target=self.receive, args=(source, link), daemon=True).start()
                    threading.Thread(target=self.deliver, args=(link, target), daemon=True).start()

    def receive(self, source: socket.socket, link: queue.SimpleQueue[tuple[float, bytes]]) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 18):
                link.put((time.monotonic() + self.seconds / 2, data))
        link.put((0, b""))

    def deliver(self, link: queue.SimpleQueue[tuple[float, bytes]], target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, data in iter(link.get, (0, b"")):
                if (rest := due - time.monotonic()) > 0:
                    time.sleep(rest)
                target.sendall(data)
            target.shutdown(socket.SHUT_WR)
