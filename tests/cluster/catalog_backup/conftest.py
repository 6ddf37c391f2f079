"""Lets the tests import the chart's scripts."""

import sys
from pathlib import Path

# Helm would package the compiled files.
sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).parents[3] / "charts/cairn/files"))
