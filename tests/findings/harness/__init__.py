"""What a scenario needs to cause a finding of `klamm why` and to follow its remedy."""

from .cluster import LONG_TIMEOUTS, Cluster, Record
from .container import Container
from .finding import Finding
from .node import Node
from .registry import SCENARIOS, Scenario, scenario
from .waiting import wait_for

__all__ = ["LONG_TIMEOUTS", "SCENARIOS", "Cluster", "Container", "Finding", "Node", "Record", "Scenario", "scenario", "wait_for"]
