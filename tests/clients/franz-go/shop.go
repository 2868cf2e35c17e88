package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// shop is the producer that runs while an operator makes mistakes. It ends with its standard input.
func (d *driver) shop(topic string) error {
	client, err := kgo.NewClient(kgo.SeedBrokers(d.bootstrap...), kgo.DefaultProduceTopic(topic))
	if err != nil {
		return err
	}
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(0)
	}()
	var hasStaleID atomic.Bool
	onResult := func(record *kgo.Record, err error) {
		if err == nil {
			fmt.Println("franz-go acknowledged", string(record.Value), record.Partition)
			return
		}
		fmt.Println("franz-go failed", err)
		if errors.Is(err, kerr.UnknownTopicID) {
			hasStaleID.Store(true)
		}
	}
	for {
		time.Sleep(500 * time.Millisecond)
		// The client never adopts a new id of a topic, on Apache Kafka too. "Topic recreation" in its README has this remedy.
		if hasStaleID.Swap(false) {
			client.PurgeTopicsFromClient(topic)
		}
		if _, err := os.Stat("quiet"); err == nil {
			if err := client.Flush(context.Background()); err != nil {
				return err
			}
			fmt.Println("franz-go idle", time.Now().UnixMilli())
			continue
		}
		value := fmt.Sprintf("franz-go@%d", time.Now().UnixMilli())
		client.Produce(context.Background(), kgo.KeyStringRecord(value, value), onResult)
	}
}
