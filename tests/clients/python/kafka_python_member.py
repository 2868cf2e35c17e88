"""A member of a group on kafka-python."""

from __future__ import annotations

import typing
from collections.abc import Iterable

from kafka import ConsumerRebalanceListener, KafkaConsumer, TopicPartition
from kafka.coordinator.assignors.cooperative_sticky import CooperativeStickyAssignor
from kafka.coordinator.assignors.range import RangePartitionAssignor

if typing.TYPE_CHECKING:
    from group_driver import Place, Reporter

# Short polls interrupt a rebalance, and version 3.0.12 may then forget its result.
POLL_MS = 3_000
# Longer than any test.
ENDLESS_POLL_MS = 3_600_000


class Listener(ConsumerRebalanceListener):
    def __init__(self, reporter: Reporter) -> None:
        self.reporter = reporter

    def on_partitions_assigned(self, assigned: Iterable[TopicPartition]) -> None:
        self.reporter.change("assigned", assigned)

    def on_partitions_revoked(self, revoked: Iterable[TopicPartition]) -> None:
        self.reporter.change("revoked", revoked)

    def on_partitions_lost(self, lost: Iterable[TopicPartition]) -> None:
        self.reporter.change("lost", lost)


class Member:
    def __init__(self, bootstrap: str, work: dict[str, typing.Any], reporter: Reporter) -> None:
        self.reporter = reporter
        self.awaited: Place | None = None
        self.consumer = KafkaConsumer(
            bootstrap_servers=bootstrap.split(","), group_id=work["group"], auto_offset_reset=work["reset"],
            enable_auto_commit=False, metadata_max_age_ms=1000, max_poll_interval_ms=work["poll_ms_max"],
            session_timeout_ms=work["session_ms"], heartbeat_interval_ms=work["heartbeat_ms"],
            group_instance_id=work.get("instance"),
            partition_assignment_strategy=[
                CooperativeStickyAssignor if work["cooperative"] else RangePartitionAssignor])

    def subscribe(self, work: dict[str, typing.Any]) -> None:
        listener = Listener(self.reporter)
        if work.get("pattern"):
            self.consumer.subscribe(pattern=work["pattern"], listener=listener)
        else:
            self.consumer.subscribe(topics=work["topics"], listener=listener)

    def poll(self) -> Iterable[tuple[str, int, int]]:
        for place, records in self.consumer.poll(timeout_ms=ENDLESS_POLL_MS if self.awaited else POLL_MS).items():
            if (place.topic, place.partition) == self.awaited:
                self.awaited = None
            for record in records:
                yield place.topic, place.partition, record.offset

    def await_record(self, place: Place) -> None:
        self.awaited = place

    def pause(self, place: Place) -> None:
        self.consumer.pause(TopicPartition(*place))

    def resume(self, place: Place) -> None:
        self.consumer.resume(TopicPartition(*place))

    def seek(self, place: Place, offset: int) -> None:
        self.consumer.seek(TopicPartition(*place), offset)

    def commit(self, is_async: bool) -> None:
        if not is_async:
            self.consumer.commit()
            self.reporter.emit("committed")
            return

        def on_commit(_offsets: object, outcome: object) -> None:
            if isinstance(outcome, Exception):
                self.reporter.emit("failed", reason=repr(outcome))
            else:
                self.reporter.emit("committed")

        self.consumer.commit_async(callback=on_commit)

    def close(self) -> None:
        self.consumer.close()
