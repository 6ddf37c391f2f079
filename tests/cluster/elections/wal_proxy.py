"""A TCP proxy in front of a PostgreSQL server, which can disturb the replication connections of one standby."""

import contextlib
import socket
import struct
import threading
from dataclasses import dataclass

from harness import Sandbox

# The codes of SSLRequest and GSSENCRequest.
ENCRYPTION_REQUESTS = [struct.pack("!I", code) for code in (80877103, 80877104)]


@dataclass(eq=False)
class Connection:
    # The application name of a replication connection.
    standby: str | None
    client: socket.socket
    server: socket.socket
    is_closed: bool = False

    def close(self) -> None:
        self.is_closed = True
        for end in (self.client, self.server):
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


def read_startup_message(client: socket.socket) -> bytes:
    """Declines encryption, which would hide the application name."""
    while True:
        header = client.recv(4, socket.MSG_WAITALL)
        if len(header) < 4:
            raise ConnectionResetError
        body = client.recv(int.from_bytes(header, "big") - 4, socket.MSG_WAITALL)
        if body not in ENCRYPTION_REQUESTS:
            return header + body
        client.sendall(b"N")


class WalProxy:
    """Standbys are named as in Patroni. A fault lasts until `repair`, also for new connections."""

    def __init__(self, machine: Sandbox, server_port: int) -> None:
        self.port, self.server_port = machine.free_port(), server_port
        self.changed = threading.Condition()
        self.connections: set[Connection] = set()
        self.stalled: set[str] = set()
        self.refused: set[str] = set()
        listener = socket.create_server(("127.0.0.1", self.port))
        machine.addCleanup(listener.close)
        machine.addCleanup(listener.shutdown, socket.SHUT_RDWR)
        machine.addCleanup(self.disconnect)
        threading.Thread(target=self.accept, args=[listener], daemon=True).start()

    def stall(self, standby: str) -> None:
        """Holds the data back in both directions. Both servers still see a connection."""
        with self.changed:
            self.stalled.add(standby)

    def cut(self, standby: str) -> None:
        """Closes the standby's connections, discards the data that was held back, and refuses new connections."""
        with self.changed:
            self.refused.add(standby)
            self.disconnect(standby)

    def repair(self, standby: str) -> None:
        with self.changed:
            self.stalled.discard(standby)
            self.refused.discard(standby)
            self.changed.notify_all()

    def disconnect(self, standby: str | None = None) -> None:
        """By default it closes every connection."""
        with self.changed:
            for connection in self.connections:
                if standby in (None, connection.standby):
                    connection.close()
            self.changed.notify_all()

    def accept(self, listener: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                client, _ = listener.accept()
                threading.Thread(target=self.serve, args=[client], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.server_port)) as server:
            startup = read_startup_message(client)
            fields = startup[8:].decode(errors="replace").split("\0")
            parameters = dict(zip(fields[::2], fields[1::2], strict=False))
            connection = Connection(parameters.get("application_name") if "replication" in parameters else None, client, server)
            server.sendall(startup)
            with self.changed:
                if connection.standby in self.refused:
                    return
                self.connections.add(connection)
            requests = threading.Thread(target=self.forward, args=[connection, client, server], daemon=True)
            requests.start()
            self.forward(connection, server, client)
            requests.join()
            with self.changed:
                self.connections.remove(connection)

    def forward(self, connection: Connection, source: socket.socket, destination: socket.socket) -> None:
        with contextlib.suppress(OSError):
            destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 20):
                with self.changed:
                    self.changed.wait_for(lambda: connection.is_closed or connection.standby not in self.stalled)
                destination.sendall(data)
        with self.changed:
            connection.close()
            self.changed.notify_all()
