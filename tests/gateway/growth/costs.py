"""Reads the cost of each admin request and each job from the gateway's log of statements, and compares two costs."""

import enum
import re
from collections import defaultdict
from dataclasses import dataclass

from harness import Gateway, eventually

LOG_FILTER = "info,cairn_statements=trace"
LINE = re.compile(r'TRACE (?:job\{job="(?P<job>[^"]+)"\}|admin\{(?P<request>.*?)\}): (?P<event>.*)')
STATEMENT = re.compile(r"a statement has run rows=(\d+)")


@dataclass(frozen=True)
class Cost:
    statements: int = 0
    rows: int = 0


class Growth(enum.Enum):
    """The most statements and rows that one more tenant with one more blob may add. A fraction allows for caches and retries."""

    CONSTANT = (0.6, 0.6)
    # It reads all tenants, buckets or blobs, many in each statement.
    PAGED = (0.6, 30)
    # It has its own statements for each of them.
    EACH = (50, 60)

    def allows(self, small: Cost, large: Cost, added: int) -> bool:
        statements, rows = self.value
        return large.statements - small.statements <= statements * added and large.rows - small.rows <= rows * added


class Costs:
    """Follows the log of one process. Each line names its cause, so concurrent work never adds to a cost."""

    def __init__(self, gateway: Gateway) -> None:
        self.log = gateway.log
        self.offset = gateway.log_start
        self.running: defaultdict[str, list[int]] = defaultdict(list)
        # The cost of each request, and of each pass of a job: its rounds until it has no more work.
        self.ended: defaultdict[str, list[Cost]] = defaultdict(list)

    def update(self) -> None:
        with self.log.open("rb") as log:
            log.seek(self.offset)
            lines = log.read().rpartition(b"\n")[0]
        self.offset += len(lines)
        for line in LINE.finditer(lines.decode()):
            cause = line["job"] or line["request"]
            if statement := STATEMENT.match(line["event"]):
                self.running[cause].append(int(statement[1]))
            elif line["event"] in ("a request has ended", "a round has ended is_idle=true"):
                rows = self.running.pop(cause, [])
                self.ended[cause].append(Cost(len(rows), sum(rows)))

    def forget(self, cause: str) -> None:
        self.update()
        self.ended.pop(cause, None)

    def highest(self, cause: str, rows_min: int = 0) -> Cost:
        """Waits for requests or passes that have read `rows_min` rows together, and returns their highest figures."""

        def has_ended() -> bool:
            self.update()
            return cause in self.ended and sum(cost.rows for cost in self.ended[cause]) >= rows_min

        eventually(f"{cause} has ended", has_ended, interval_max=0.1)
        costs = self.ended[cause]
        return Cost(max(cost.statements for cost in costs), max(cost.rows for cost in costs))
