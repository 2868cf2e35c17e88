// The calls of the twin runs. The README beside this directory describes the calls and the events.
package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

type twinCall struct {
	Program, Call, Topic, Key, Codec, Way, Protocol string
	Topics                                          []string
	Offsets                                         []place
	Partition                                       int32
	Offset                                          int64
	First, Count, Padding                           int
	Timestamp                                       *int64
	IsTransactional                                 bool  `json:"is_transactional"`
	TimeoutMs                                       int64 `json:"timeout_ms"`
	LingerMs                                        int64 `json:"linger_ms"`
	ExpiryMs                                        int64 `json:"expiry_ms"`
	WaitMs                                          int64 `json:"wait_ms"`
}

// The clients of one program.
type twinProgram struct {
	name               string
	bootstrap          []string
	producer, consumer *kgo.Client
}

type fields = map[string]any

var twinOutput sync.Mutex

// twins runs the calls of each program in a goroutine of its own, until standard input ends.
func (d driver) twins() error {
	queues := map[string]chan twinCall{}
	for input := json.NewDecoder(os.Stdin); ; {
		var call twinCall
		if err := input.Decode(&call); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if queues[call.Program] == nil {
			queue := make(chan twinCall, 1)
			queues[call.Program] = queue
			program := &twinProgram{name: call.Program, bootstrap: d.bootstrap}
			go func() {
				for call := range queue {
					program.emit("returned", fields{}, program.run(call))
				}
			}()
		}
		queues[call.Program] <- call
	}
}

func (p *twinProgram) emit(event string, line fields, err error) {
	line["program"], line["event"] = p.name, event
	if err != nil {
		line["error"] = describeError(err)
	}
	twinOutput.Lock()
	defer twinOutput.Unlock()
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		fail(err)
	}
}

func describeError(err error) fields {
	var ofBroker *kerr.Error
	var ofNetwork net.Error
	var loss *kgo.ErrDataLoss
	var closed *kgo.ErrFirstReadEOF
	name, isRetriable := err.Error(), errors.Is(err, kgo.ErrRecordTimeout)
	if errors.As(err, &ofBroker) {
		name, isRetriable = ofBroker.Message, isRetriable || ofBroker.Retriable
	} else if errors.As(err, &loss) {
		name = "ErrDataLoss"
	} else if errors.As(err, &ofNetwork) || errors.As(err, &closed) || kgo.IsRetryableBrokerErr(err) {
		name, isRetriable = "network or timeout", true
	}
	return fields{"name": name, "is_retriable": isRetriable, "text": err.Error()}
}

func millis(count int64) time.Duration { return time.Duration(count) * time.Millisecond }

func (p *twinProgram) open(options ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(append(options, kgo.SeedBrokers(p.bootstrap...), kgo.RequestTimeoutOverhead(3*time.Second),
		kgo.MetadataMinAge(500*time.Millisecond), kgo.MetadataMaxAge(5*time.Second))...)
}

func (p *twinProgram) run(call twinCall) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), millis(call.TimeoutMs))
	defer cancel()
	switch call.Call {
	case "open_producer":
		options := []kgo.Opt{kgo.ProducerLinger(millis(call.LingerMs)), kgo.ProducerBatchCompression(codecs[call.Codec]),
			kgo.ProduceRequestTimeout(2 * time.Second)}
		// This timeout counts from a record's timestamp, so with it no old record would reach a broker.
		if millis(call.ExpiryMs) < time.Minute {
			options = append(options, kgo.RecordDeliveryTimeout(millis(call.ExpiryMs)))
		}
		if call.IsTransactional {
			options = append(options, kgo.TransactionalID(p.name), kgo.TransactionTimeout(millis(call.ExpiryMs)))
		}
		p.producer, err = p.open(options...)
	case "init":
		_, _, err = p.producer.ProducerID(context.Background())
	case "begin":
		err = p.producer.BeginTransaction()
	case "send":
		p.send(call)
	case "flush":
		err = p.producer.Flush(ctx)
	case "purge":
		err = p.purge(call)
	case "commit":
		if err = p.producer.Flush(ctx); err == nil {
			err = p.end(kgo.TryCommit)
		}
	case "abort":
		if err = p.producer.AbortBufferedRecords(context.Background()); err == nil {
			err = p.end(kgo.TryAbort)
		}
	case "close_producer":
		waiting, cancel := context.WithTimeout(context.Background(), millis(call.WaitMs))
		defer cancel()
		// Close fails the records that are left, and their promises report that.
		_ = p.producer.Flush(waiting)
		p.producer.Close()
	case "open_consumer":
		p.consumer, err = p.open(p.consumerOptions(call)...)
	case "subscribe":
		p.consumer.PurgeTopicsFromConsuming(slices.DeleteFunc(p.consumer.GetConsumeTopics(), func(topic string) bool {
			return slices.Contains(call.Topics, topic)
		})...)
		p.consumer.AddConsumeTopics(call.Topics...)
	case "rebalance":
		p.consumer.ForceRebalance()
	case "poll":
		err = p.poll(call)
	case "seek":
		p.consumer.SetOffsets(epochOffsets([]place{{call.Topic, call.Partition, call.Offset}}))
	case "pause":
		p.consumer.PauseFetchPartitions(map[string][]int32{call.Topic: {call.Partition}})
	case "resume":
		p.consumer.ResumeFetchPartitions(p.consumer.PauseFetchPartitions(nil))
	case "commit_offsets":
		err = p.commitOffsets(ctx, call.Offsets)
	case "close_consumer":
		p.consumer.CloseAllowingRebalance()
	default:
		fail(fmt.Errorf("no call %s", call.Call))
	}
	return err
}

// end hides whether an error is retriable, because EndTransaction must not be repeated.
func (p *twinProgram) end(try kgo.TransactionEndTry) error {
	if err := p.producer.EndTransaction(context.Background(), try); err != nil {
		return errors.New(describeError(err)["name"].(string))
	}
	return nil
}

func (p *twinProgram) send(call twinCall) {
	for number := call.First; number < call.First+call.Count; number++ {
		padding := make([]byte, call.Padding)
		rand.Read(padding)
		value := append(fmt.Appendf(nil, "%08d", number), padding...)
		record := &kgo.Record{Topic: call.Topic, Key: []byte(call.Key), Value: value}
		if call.Timestamp != nil {
			record.Timestamp = time.UnixMilli(*call.Timestamp)
		}
		p.producer.Produce(context.Background(), record, func(record *kgo.Record, err error) {
			p.emit("delivered", fields{"number": number, "partition": record.Partition, "offset": record.Offset}, err)
		})
	}
}

func (p *twinProgram) purge(call twinCall) error {
	switch call.Way {
	case "producing":
		p.producer.PurgeTopicsFromProducing(call.Topic)
	case "client":
		p.producer.PurgeTopicsFromClient(call.Topic)
	case "in_flight":
		p.producer.UnsafeAbortBufferedRecords()
	default:
		return p.producer.AbortBufferedRecords(context.Background())
	}
	return nil
}

func (p *twinProgram) consumerOptions(call twinCall) []kgo.Opt {
	assigned := func(_ context.Context, _ *kgo.Client, topics map[string][]int32) {
		for topic, partitions := range topics {
			for _, partition := range partitions {
				p.emit("assigned", fields{"topic": topic, "partition": partition}, nil)
			}
		}
	}
	options := []kgo.Opt{kgo.ConsumerGroup(p.name), kgo.ConsumeTopics(call.Topics...), kgo.DisableAutoCommit(),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(time.Second), kgo.BlockRebalanceOnPoll(),
		kgo.SessionTimeout(10 * time.Second), kgo.HeartbeatInterval(time.Second), kgo.OnPartitionsAssigned(assigned)}
	switch call.Protocol {
	case "eager":
		return append(options, kgo.Balancers(kgo.RangeBalancer()))
	case "consumer":
		return append(options, kgo.ServerSideBalancer())
	}
	return options
}

func (p *twinProgram) poll(call twinCall) error {
	ctx, cancel := context.WithTimeout(context.Background(), millis(call.WaitMs))
	defer cancel()
	defer p.consumer.AllowRebalance()
	fetches := p.consumer.PollFetches(ctx)
	for record := range fetches.RecordsAll() {
		var number int
		if _, err := fmt.Sscanf(string(record.Value[:8]), "%d", &number); err != nil {
			return err
		}
		p.emit("read", fields{"number": number, "topic": record.Topic, "partition": record.Partition, "offset": record.Offset}, nil)
	}
	if err := fetches.Err(); err != ctx.Err() {
		return err
	}
	return nil
}

func (p *twinProgram) commitOffsets(ctx context.Context, offsets []place) (failure error) {
	p.consumer.CommitOffsetsSync(ctx, epochOffsets(offsets),
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, response *kmsg.OffsetCommitResponse, err error) {
			if failure = err; err != nil {
				return
			}
			for _, topic := range response.Topics {
				for _, partition := range topic.Partitions {
					failure = errors.Join(failure, kerr.ErrorForCode(partition.ErrorCode))
				}
			}
		})
	return failure
}

func epochOffsets(places []place) map[string]map[int32]kgo.EpochOffset {
	offsets := map[string]map[int32]kgo.EpochOffset{}
	for _, at := range places {
		if offsets[at.Topic] == nil {
			offsets[at.Topic] = map[int32]kgo.EpochOffset{}
		}
		offsets[at.Topic][at.Partition] = kgo.EpochOffset{Epoch: -1, Offset: at.Offset}
	}
	return offsets
}
