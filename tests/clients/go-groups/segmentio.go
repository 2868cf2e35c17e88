package main

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
)

type segmentioMember struct {
	bootstrap []string
	group     *kafka.ConsumerGroup
	report    reporter
	watcher   *watcherProbe

	lock       sync.Mutex
	generation *kafka.Generation
	// The next offset of each partition of the generation.
	positions map[string]map[int]int64
}

func joinSegmentio(bootstrap []string, work command, report reporter) (member, error) {
	start := kafka.FirstOffset
	if work.Reset == "latest" {
		start = kafka.LastOffset
	}
	watcher := new(watcherProbe)
	group, err := kafka.NewConsumerGroup(kafka.ConsumerGroupConfig{
		ID: work.Group, Brokers: bootstrap, Topics: work.Topics, StartOffset: start,
		Dialer:            &kafka.Dialer{Timeout: kafka.DefaultDialer.Timeout, DialFunc: watcher.dial},
		GroupBalancers:    []kafka.GroupBalancer{kafka.RangeGroupBalancer{}},
		HeartbeatInterval: work.heartbeat(), SessionTimeout: work.session(), RebalanceTimeout: work.rebalance(),
		JoinGroupBackoff: 100 * time.Millisecond, WatchPartitionChanges: true, PartitionWatchInterval: time.Second,
		// A join waits for all other members.
		Timeout: work.rebalance(),
	})
	if err != nil {
		return nil, err
	}
	joined := &segmentioMember{bootstrap: bootstrap, group: group, report: report, watcher: watcher}
	go joined.consume()
	return joined, nil
}

func (m *segmentioMember) consume() {
	for {
		generation, err := m.group.Next(context.Background())
		if errors.Is(err, kafka.ErrGroupClosed) {
			return
		}
		if err != nil {
			m.report.emit("noted", map[string]any{"reason": err.Error()})
			continue
		}
		m.watcher.wait()
		m.lock.Lock()
		m.generation, m.positions = generation, map[string]map[int]int64{}
		m.lock.Unlock()
		for topic, assignments := range generation.Assignments {
			for _, assignment := range assignments {
				at := place{topic, int32(assignment.ID)}
				m.report.change("assigned", []place{at})
				generation.Start(func(ctx context.Context) { m.read(ctx, at, assignment.Offset) })
			}
		}
	}
}

// read ends with the generation, which waits for it.
func (m *segmentioMember) read(ctx context.Context, at place, offset int64) {
	defer m.report.change("revoked", []place{at})
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: m.bootstrap, Topic: at.topic, Partition: int(at.partition), MaxWait: 200 * time.Millisecond,
	})
	defer reader.Close()
	if err := reader.SetOffset(offset); err != nil {
		m.report.failed(err)
		return
	}
	for {
		record, err := reader.ReadMessage(ctx)
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			m.report.emit("noted", map[string]any{"reason": err.Error()})
			continue
		}
		m.lock.Lock()
		if m.positions[at.topic] == nil {
			m.positions[at.topic] = map[int]int64{}
		}
		m.positions[at.topic][record.Partition] = record.Offset + 1
		m.lock.Unlock()
		// Last: the next commit has to include it.
		m.report.record(at, record.Offset)
	}
}

func (m *segmentioMember) apply(next command) error {
	switch next.Do {
	case "commit":
		m.lock.Lock()
		defer m.lock.Unlock()
		return m.generation.CommitOffsets(m.positions)
	case "leave":
		return m.group.Close()
	}
	return errors.ErrUnsupported
}
