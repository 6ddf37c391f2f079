"""Counts the round trips between datacentres that a gateway without the PostgreSQL primary would wait for."""

import contextlib
import re
import socket
import threading
import time
from collections.abc import Callable
from typing import Any

from harness import Machine

MARK = b"a replicated commit"
# A commit waits for one more round trip, to a standby. This makes the server announce each commit.
ANNOUNCE_COMMITS = f"""
CREATE FUNCTION announce() RETURNS trigger LANGUAGE plpgsql SET client_min_messages = notice AS
    $$ BEGIN RAISE NOTICE '{MARK.decode()}'; RETURN NULL; END $$;
CREATE CONSTRAINT TRIGGER announce AFTER UPDATE ON cairn.lanes INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION announce();
"""
# Responses wait for this long during a count, so that a whole pipeline of statements arrives before them.
DELAY_SECONDS = 0.003
# The job that delivers changes polls every 40 ms, so it overlaps every slower request. No S3 request reads this table.
# The messages Parse and Bind have a type, a length and the name of a statement. Bind has an empty portal name before that.
PARSE_POLL = re.compile(rb"P.{4}(s\d+)\0SELECT key, value FROM changes ", re.DOTALL)
BIND = re.compile(rb"B.{4}\0(s\d+)\0", re.DOTALL)


class Connection:
    """One connection of the gateway. Heartbeats have their own, which do not count. Polls for changes do not count either."""

    def __init__(self, counter: Counter) -> None:
        self.counter, self.has_response, self.has_commit, self.is_heartbeat = counter, True, False, False
        self.polls: set[bytes] = set()

    def request(self, data: bytes) -> None:
        self.is_heartbeat |= b"beat(" in data
        self.polls.update(PARSE_POLL.findall(data))
        is_poll = not self.polls.isdisjoint(BIND.findall(data))
        if self.has_response and not self.is_heartbeat and not is_poll:
            self.counter.trips.append(time.monotonic())
            self.has_response = self.has_commit = False

    def response(self, data: bytes) -> None:
        if self.counter.is_counting and not self.has_response:
            time.sleep(DELAY_SECONDS)
        if MARK in data and not self.has_commit and not self.is_heartbeat:
            self.counter.trips.append(time.monotonic())
            self.has_commit = True
        self.has_response = True


class Counter:
    """A proxy in front of PostgreSQL. Background jobs can only add to a count, so the lowest of several is a request's own."""

    def __init__(self, machine: Machine, server_port: int) -> None:
        self.port, self.is_counting = machine.free_port(), False
        self.trips: list[float] = []
        listener = socket.create_server(("127.0.0.1", self.port))
        machine.addCleanup(listener.close)
        threading.Thread(target=self.accept, args=(listener, server_port), daemon=True).start()

    def accept(self, listener: socket.socket, server_port: int) -> None:
        with contextlib.suppress(OSError):
            while True:
                gateway, connection = listener.accept()[0], Connection(self)
                server = socket.create_connection(("127.0.0.1", server_port))
                for direction in [(gateway, server, connection.request), (server, gateway, connection.response)]:
                    threading.Thread(target=forward, args=direction, daemon=True).start()

    def count(self, request: Callable[[], Any], idle_seconds: float) -> int:
        """`idle_seconds` is the time at the end in which the request only waits."""
        self.is_counting, self.trips = True, []
        try:
            request()
            end = time.monotonic() - idle_seconds
            return sum(trip <= end for trip in self.trips)
        finally:
            self.is_counting = False


def forward(source: socket.socket, target: socket.socket, observe: Callable[[bytes], None]) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 20):
            observe(data)
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
