package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type franzMember struct {
	client *kgo.Client
}

func joinFranz(bootstrap []string, work command, report reporter) (member, error) {
	changed := func(event string) func(context.Context, *kgo.Client, map[string][]int32) {
		return func(_ context.Context, _ *kgo.Client, partitions map[string][]int32) {
			report.change(event, places(partitions))
		}
	}
	offset := kgo.NewOffset().AtStart()
	if work.Reset == "latest" {
		offset = kgo.NewOffset().AtEnd()
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(bootstrap...), kgo.ConsumerGroup(work.Group), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(offset), kgo.RebalanceTimeout(work.rebalance()),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.MetadataMaxAge(time.Second),
		kgo.OnPartitionsAssigned(changed("assigned")), kgo.OnPartitionsRevoked(changed("revoked")),
		kgo.OnPartitionsLost(changed("lost")),
	}
	if work.Protocol == "consumer" {
		options = append(options, kgo.ServerSideBalancer(), kgo.Balancers(kgo.StickyBalancer()))
	} else {
		balancer := kgo.RangeBalancer()
		if work.Cooperative {
			balancer = kgo.CooperativeStickyBalancer()
		}
		options = append(
			options, kgo.Balancers(balancer), kgo.SessionTimeout(work.session()), kgo.HeartbeatInterval(work.heartbeat()))
	}
	if work.Instance != "" {
		options = append(options, kgo.InstanceID(work.Instance))
	}
	if work.Pattern != "" {
		options = append(options, kgo.ConsumeRegex(), kgo.ConsumeTopics(work.Pattern))
	} else {
		options = append(options, kgo.ConsumeTopics(work.Topics...))
	}
	client, err := kgo.NewClient(options...)
	if err != nil {
		return nil, err
	}
	joined := &franzMember{client}
	go joined.read(report)
	return joined, nil
}

func places(partitions map[string][]int32) []place {
	found := []place{}
	for topic, numbers := range partitions {
		for _, number := range numbers {
			found = append(found, place{topic, number})
		}
	}
	return found
}

func (m *franzMember) read(report reporter) {
	for {
		fetches := m.client.PollFetches(context.Background())
		if fetches.IsClientClosed() {
			return
		}
		fetches.EachError(func(topic string, partition int32, err error) {
			if errors.Is(err, context.Canceled) {
				return
			}
			report.emit("noted", map[string]any{"reason": fmt.Sprintf("%s-%d: %v", topic, partition, err)})
		})
		fetches.EachRecord(func(record *kgo.Record) {
			report.record(place{record.Topic, record.Partition}, record.Offset)
		})
	}
}

// commitAsync commits in the background, while polls go on, and returns what the callback gets.
func (m *franzMember) commitAsync() error {
	outcome := make(chan error, 1)
	onDone := func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
		if err == nil {
			for _, topic := range response.Topics {
				for _, partition := range topic.Partitions {
					err = errors.Join(err, kerr.ErrorForCode(partition.ErrorCode))
				}
			}
		}
		outcome <- err
	}
	m.client.CommitOffsets(context.Background(), m.client.UncommittedOffsets(), onDone)
	return <-outcome
}

func (m *franzMember) apply(next command) error {
	partition := map[string][]int32{next.Topic: {next.Partition}}
	switch next.Do {
	case "subscribe":
		m.client.AddConsumeTopics(next.Topics...)
	case "pause":
		m.client.PauseFetchPartitions(partition)
	case "resume":
		m.client.ResumeFetchPartitions(partition)
	case "seek":
		m.client.SetOffsets(map[string]map[int32]kgo.EpochOffset{
			next.Topic: {next.Partition: {Epoch: -1, Offset: next.Offset}},
		})
	case "commit":
		if next.Way == "async" {
			return m.commitAsync()
		}
		return m.client.CommitUncommittedOffsets(context.Background())
	case "leave":
		m.client.Close()
	default:
		return errors.ErrUnsupported
	}
	return nil
}
