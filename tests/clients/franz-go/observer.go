package main

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// observedRun stands for the consecutive records of a partition that have the same key.
type observedRun struct {
	Partition int32  `json:"partition"`
	Key       string `json:"key"`
}

// observer reads the committed records of a copy job's target, so that the job's transactions depend on each other.
type observer struct {
	lock  sync.Mutex
	reads []observedRun
}

// observe starts at the end of the topic, and reads until running is done.
func (d *driver) observe(running context.Context, topic string) (*observer, error) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(d.bootstrap...),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.FetchMaxWait(500*time.Millisecond),
	)
	if err != nil {
		return nil, err
	}
	o := &observer{}
	go func() {
		defer client.Close()
		for running.Err() == nil {
			client.PollFetches(running).EachRecord(o.add)
		}
	}()
	return o, nil
}

func (o *observer) add(record *kgo.Record) {
	o.lock.Lock()
	defer o.lock.Unlock()
	next := observedRun{record.Partition, string(record.Key)}
	if len(o.reads) == 0 || o.reads[len(o.reads)-1] != next {
		o.reads = append(o.reads, next)
	}
}

// report emits what was read since the last call as the reads of this transaction.
func (o *observer) report(d *driver, transaction string) error {
	o.lock.Lock()
	reads := append([]observedRun{}, o.reads...)
	o.reads = nil
	o.lock.Unlock()
	if err := d.emit(map[string]any{"transaction": transaction, "reads": reads}); err != nil {
		return err
	}
	return d.out.Flush()
}
