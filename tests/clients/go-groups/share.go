package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var ackTypes = map[string]kgo.AckStatus{
	"accept": kgo.AckAccept, "release": kgo.AckRelease, "reject": kgo.AckReject, "renew": kgo.AckRenew,
}

// share is a member of the share group `name` on the topic of that name.
func share(bootstrap []string, name string, hasDefaults bool) {
	var failure atomic.Pointer[error]
	noteFailure := func(_ *kgo.Client, results kgo.ShareAckResults) {
		for _, result := range results {
			if result.Err != nil {
				failure.Store(&result.Err)
			}
		}
	}
	options := []kgo.Opt{
		kgo.SeedBrokers(bootstrap...), kgo.ShareGroup(name), kgo.ConsumeTopics(name), kgo.ShareAckCallback(noteFailure),
	}
	if !hasDefaults {
		// Without the strict limit it fetches ahead, and so takes records that a scenario means for another member.
		options = append(options, kgo.ShareMaxRecordsStrict(), kgo.FetchMaxWait(500*time.Millisecond))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	var records []*kgo.Record
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		switch lines.Text() {
		case "poll":
			records = pollShare(client)
			for _, record := range records {
				fmt.Printf("%s#%d ", record.Value, record.DeliveryCount())
			}
			fmt.Println()
		default:
			for at, word := range strings.Fields(lines.Text()) {
				records[at].Ack(ackTypes[word])
			}
			must(0, client.FlushAcks(context.Background()))
			if err := failure.Swap(nil); err != nil {
				fmt.Println(*err)
			} else {
				fmt.Println("ok")
			}
		}
	}
}

func pollShare(client *kgo.Client) []*kgo.Record {
	limited, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	fetches := client.PollFetches(limited)
	fetches.EachError(func(_ string, _ int32, err error) {
		if !errors.Is(err, context.DeadlineExceeded) {
			panic(err)
		}
	})
	return fetches.Records()
}
