"""The DuckDB workload of `cargo xtask bench --clusters --workloads`. Usage: parquet.py prepare|query

It prints the milliseconds that the task took. The endpoint and the credentials come from the environment.
"""

import os
import sys
import time

import duckdb
import duckdb_extensions

FILES, ROWS = 24, 500_000


def main(task: str) -> None:
    duckdb_extensions.import_extension("httpfs")
    duckdb.execute(
        "CREATE SECRET (TYPE s3, KEY_ID ?, SECRET ?, ENDPOINT ?, URL_STYLE 'path', USE_SSL false)",
        [os.environ["AWS_ACCESS_KEY_ID"], os.environ["AWS_SECRET_ACCESS_KEY"], os.environ["AWS_ENDPOINT_URL"].split("://")[1]],
    )
    began = time.monotonic()
    if task == "prepare":
        for number in range(FILES):
            rows = f"SELECT i % 100 AS km, hash(i, {number}) AS rider, random() AS fare FROM range({ROWS}) t(i)"
            duckdb.execute(f"COPY ({rows}) TO 's3://bench/trips/{number}.parquet'")
    else:
        query = "SELECT count(*), sum(km), avg(fare) BETWEEN 0.49 AND 0.51 FROM 's3://bench/trips/*.parquet'"
        assert duckdb.execute(query).fetchone() == (FILES * ROWS, FILES * ROWS * 99 // 2, True)
    print((time.monotonic() - began) * 1000)


if __name__ == "__main__":
    main(sys.argv[1])
