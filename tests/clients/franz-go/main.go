// The driver of franz-go: create|produce|consume|copy|keep-copying|keep-producing|shop|transact|twins BOOTSTRAP FILE. The README beside this directory describes the lines
// of FILE and of the answers.
package main

import (
	"bufio"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const patience = 60 * time.Second

var codecs = map[string]kgo.CompressionCodec{
	"none":   kgo.NoCompression(),
	"gzip":   kgo.GzipCompression(),
	"snappy": kgo.SnappyCompression(),
	"lz4":    kgo.Lz4Compression(),
	"zstd":   kgo.ZstdCompression(),
}

type newTopic struct {
	Topic       string `json:"topic"`
	Partitions  int32  `json:"partitions"`
	Replication int16  `json:"replication"`
}

type produceCase struct {
	Topic      string `json:"topic"`
	Partition  int32  `json:"partition"`
	Codec      string `json:"codec"`
	Idempotent bool   `json:"idempotent"`
	Records    string `json:"records"`
}

// Bytes in JSON are base64 or null, which is how encoding/json takes a slice of them; null and empty stay apart.
type workRecord struct {
	Timestamp *int64              `json:"timestamp"`
	Key       []byte              `json:"key"`
	Value     []byte              `json:"value"`
	Headers   [][]json.RawMessage `json:"headers"`
}

type read struct {
	Read      int             `json:"read"`
	Topic     string          `json:"topic"`
	Partition int32           `json:"partition"`
	From      json.RawMessage `json:"from"`
	Until     int64           `json:"until"`
}

type place struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

type seen struct {
	Offset    int64        `json:"offset"`
	Timestamp int64        `json:"timestamp"`
	Key       *string      `json:"key"`
	Value     *string      `json:"value"`
	Headers   [][2]*string `json:"headers"`
}

type driver struct {
	bootstrap []string
	login     []kgo.Opt
	out       *bufio.Writer
}

// loginOptions reads how to log in to the cluster, if it wants that.
func loginOptions() ([]kgo.Opt, error) {
	text := os.Getenv("KLAMM_LOGIN")
	if text == "" {
		return nil, nil
	}
	var login struct{ Mechanism, User, Password, CA string }
	if err := json.Unmarshal([]byte(text), &login); err != nil {
		return nil, err
	}
	authority, err := os.ReadFile(login.CA)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(authority)
	mechanism := plain.Auth{User: login.User, Pass: login.Password}.AsMechanism()
	switch login.Mechanism {
	case "SCRAM-SHA-256":
		mechanism = scram.Auth{User: login.User, Pass: login.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		mechanism = scram.Auth{User: login.User, Pass: login.Password}.AsSha512Mechanism()
	}
	return []kgo.Opt{kgo.SASL(mechanism), kgo.DialTLSConfig(&tls.Config{RootCAs: roots})}, nil
}

func main() {
	if len(os.Args) != 4 {
		fail(fmt.Errorf("usage: %s create|produce|consume|copy|keep-copying|keep-producing|shop|transact|twins BOOTSTRAP FILE", os.Args[0]))
	}
	login, err := loginOptions()
	if err != nil {
		fail(err)
	}
	d := driver{bootstrap: strings.Split(os.Args[2], ","), login: login, out: bufio.NewWriter(os.Stdout)}
	switch os.Args[1] {
	case "create":
		err = each(os.Args[3], d.create)
	case "produce":
		err = each(os.Args[3], d.produce)
	case "consume":
		err = each(os.Args[3], d.consume)
	case "copy":
		err = each(os.Args[3], d.copy)
	case "keep-copying":
		err = each(os.Args[3], d.keepCopying)
	case "keep-producing":
		err = each(os.Args[3], d.keepProducing)
	case "shop":
		err = d.shop(os.Args[3])
	case "transact":
		err = d.transact()
	case "twins":
		err = d.twins()
	default:
		err = fmt.Errorf("no command %s", os.Args[1])
	}
	if err == nil {
		err = d.out.Flush()
	}
	if err != nil {
		fail(err)
	}
}

func fail(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

// each does the work of every line of a file.
func each[T any](path string, do func(T) error) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	lines := json.NewDecoder(bufio.NewReader(file))
	for lines.More() {
		var work T
		if err := lines.Decode(&work); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		if err := do(work); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) emit(fact any) error {
	line, err := json.Marshal(fact)
	if err != nil {
		return err
	}
	_, err = d.out.Write(append(line, '\n'))
	return err
}

func (d *driver) client(options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, kgo.SeedBrokers(d.bootstrap...))
	return kgo.NewClient(append(options, d.login...)...)
}

func (d *driver) create(topic newTopic) error {
	client, err := d.client()
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	answer, err := kadm.NewClient(client).CreateTopic(ctx, topic.Partitions, topic.Replication, nil, topic.Topic)
	if err != nil {
		return err
	}
	return answer.Err
}

func (d *driver) produce(one produceCase) error {
	options := []kgo.Opt{
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(codecs[one.Codec]),
		kgo.ProducerLinger(200 * time.Millisecond),
		kgo.RequiredAcks(kgo.AllISRAcks()),
	}
	if !one.Idempotent {
		options = append(options, kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(1))
	}
	client, err := d.client(options...)
	if err != nil {
		return err
	}
	defer client.Close()
	var records []*kgo.Record
	err = each(one.Records, func(work workRecord) error {
		record, err := work.record(one)
		records = append(records, record)
		return err
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := client.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return err
	}
	for _, record := range records {
		if err := d.emit(place{one.Topic, one.Partition, record.Offset}); err != nil {
			return err
		}
	}
	return nil
}

func (work workRecord) record(one produceCase) (*kgo.Record, error) {
	record := &kgo.Record{Topic: one.Topic, Partition: one.Partition, Key: work.Key, Value: work.Value}
	if work.Timestamp != nil {
		record.Timestamp = time.UnixMilli(*work.Timestamp)
	}
	for _, pair := range work.Headers {
		var header kgo.RecordHeader
		if len(pair) != 2 {
			return nil, fmt.Errorf("a header of %d parts", len(pair))
		}
		if err := json.Unmarshal(pair[0], &header.Key); err != nil {
			return nil, err
		}
		if err := json.Unmarshal(pair[1], &header.Value); err != nil {
			return nil, err
		}
		record.Headers = append(record.Headers, header)
	}
	return record, nil
}

// firstFetch notices when the client sends its first fetch, which is when it knows where a partition ends.
type firstFetch struct {
	once sync.Once
	sent chan struct{}
}

const fetchKey = 1

// OnBrokerWrite is called by the client after each request that it has written.
func (f *firstFetch) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, err error) {
	if key == fetchKey && err == nil {
		f.once.Do(func() { close(f.sent) })
	}
}

var _ kgo.HookBrokerWrite = (*firstFetch)(nil)

func startOf(from json.RawMessage) (kgo.Offset, bool, error) {
	var word string
	if json.Unmarshal(from, &word) == nil {
		switch word {
		case "beginning":
			return kgo.NewOffset().AtStart(), false, nil
		case "end":
			return kgo.NewOffset().AtEnd(), true, nil
		}
	}
	var at struct {
		Offset    *int64 `json:"offset"`
		Timestamp *int64 `json:"timestamp"`
	}
	if err := json.Unmarshal(from, &at); err != nil {
		return kgo.Offset{}, false, err
	}
	switch {
	case at.Offset != nil:
		return kgo.NewOffset().At(*at.Offset), false, nil
	case at.Timestamp != nil:
		return kgo.NewOffset().AfterMilli(*at.Timestamp), false, nil
	}
	return kgo.Offset{}, false, fmt.Errorf("from where? %s", from)
}

func (d *driver) consume(work read) error {
	start, atEnd, err := startOf(work.From)
	if err != nil {
		return err
	}
	first := &firstFetch{sent: make(chan struct{})}
	client, err := d.client(
		kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{work.Topic: {work.Partition: start}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()),
		kgo.WithHooks(first),
	)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if err := d.emit(map[string]any{"read": work.Read, "ready": false}); err != nil {
		return err
	}
	if atEnd {
		select {
		case <-first.sent:
		case <-ctx.Done():
			return fmt.Errorf("%s-%d: its end was not found", work.Topic, work.Partition)
		}
		if err := d.emit(map[string]any{"read": work.Read, "ready": true}); err != nil {
			return err
		}
		if err := d.out.Flush(); err != nil {
			return err
		}
	}
	return d.readTo(ctx, client, work.Until)
}

func (d *driver) readTo(ctx context.Context, client *kgo.Client, until int64) error {
	for next := int64(0); next < until; {
		fetched := client.PollFetches(ctx)
		for _, failed := range fetched.Errors() {
			return fmt.Errorf("%s-%d: %w", failed.Topic, failed.Partition, failed.Err)
		}
		for _, record := range fetched.Records() {
			if next = record.Offset + 1; next > until {
				break
			}
			if err := d.emit(seenOf(record)); err != nil {
				return err
			}
		}
	}
	return nil
}

type copyWork struct {
	Source          string `json:"source"`
	Target          string `json:"target"`
	Group           string `json:"group"`
	TransactionalID string `json:"transactional_id"`
	Records         int    `json:"records"`
	Batch           int    `json:"batch"`
}

// copy copies a topic by transactions that commit the group's offsets, too; every third is aborted first, after which the
// session reads its records again.
func (d *driver) copy(work copyWork) error {
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(d.bootstrap...),
		kgo.TransactionalID(work.TransactionalID),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(work.Group),
		kgo.ConsumeTopics(work.Source),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.RequireStableFetchOffsets(),
	)
	if err != nil {
		return err
	}
	defer session.Close()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	for left, transaction := work.Records, 0; left > 0; transaction++ {
		fetched := session.PollRecords(ctx, work.Batch)
		if err := fetched.Err0(); err != nil {
			return fmt.Errorf("%d records did not come: %w", left, err)
		}
		records := fetched.Records()
		if len(records) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		for _, record := range records {
			copied := &kgo.Record{Topic: work.Target, Partition: record.Partition, Key: record.Key, Value: record.Value}
			session.Produce(ctx, copied, nil)
		}
		committed, err := session.End(ctx, kgo.TransactionEndTry(transaction%4 != 0))
		if err != nil {
			return err
		}
		if committed {
			left -= len(records)
		}
	}
	return nil
}

type keepCopyingWork struct {
	copyWork
	Instance      string `json:"instance"`
	SessionMS     int    `json:"session_ms"`
	TransactionMS int    `json:"transaction_ms"`
}

// abortedOpen is how long a transaction stays open before it is aborted, so that readers come by who must not see it.
const abortedOpen = 200 * time.Millisecond

type outcome struct {
	Transaction string `json:"transaction"`
	Committed   bool   `json:"committed"`
}

// keepCopying copies a topic until standard input ends, as one of several instances that may be killed at any time.
func (d *driver) keepCopying(work keepCopyingWork) error {
	running, stop := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	session, err := kgo.NewGroupTransactSession(
		kgo.SeedBrokers(d.bootstrap...),
		kgo.TransactionalID(work.TransactionalID),
		kgo.TransactionTimeout(time.Duration(work.TransactionMS)*time.Millisecond),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ConsumerGroup(work.Group),
		kgo.SessionTimeout(time.Duration(work.SessionMS)*time.Millisecond),
		kgo.HeartbeatInterval(time.Duration(work.SessionMS/6)*time.Millisecond),
		kgo.ConsumeTopics(work.Source),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxWait(100*time.Millisecond),
		kgo.RequireStableFetchOffsets(),
	)
	if err != nil {
		return err
	}
	defer session.Close()
	target, err := d.observe(running, work.Target)
	if err != nil {
		return err
	}
	for transaction := 0; running.Err() == nil; transaction++ {
		fetched := session.PollRecords(running, work.Batch)
		fetched.EachError(func(topic string, partition int32, err error) {
			fmt.Fprintf(os.Stderr, "%s-%d: %v\n", topic, partition, err)
		})
		records := fetched.Records()
		if len(records) == 0 {
			continue
		}
		name := fmt.Sprintf("%s.%d", work.Instance, transaction)
		if err := session.Begin(); err != nil {
			return err
		}
		key := []byte(fmt.Sprintf("%s/%d", name, len(records)))
		written := kgo.AbortingFirstErrPromise(session.Client())
		for _, record := range records {
			copied := &kgo.Record{Topic: work.Target, Partition: record.Partition, Key: key, Value: record.Value}
			session.Produce(context.Background(), copied, written.Promise())
		}
		failure := written.Err()
		if failure != nil {
			fmt.Fprintf(os.Stderr, "%s: %v\n", name, failure)
		}
		isCommit := failure == nil && transaction%7 != 1
		if !isCommit {
			time.Sleep(abortedOpen)
		}
		if err := target.report(d, name); err != nil {
			return err
		}
		committed, err := session.End(context.Background(), kgo.TransactionEndTry(isCommit))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if err := d.emit(outcome{name, committed}); err != nil {
			return err
		}
		if err := d.out.Flush(); err != nil {
			return err
		}
	}
	return nil
}

type transactionStep struct {
	Do              string `json:"do"`
	Producer        string `json:"producer"`
	TransactionalID string `json:"transactional_id"`
	TimeoutMS       int    `json:"timeout_ms"`
	Topic           string `json:"topic"`
	Value           string `json:"value"`
}

// transact carries out the steps of transactional producers from standard input, and reports the error of each.
func (d *driver) transact() error {
	producers := map[string]*kgo.Client{}
	for steps := json.NewDecoder(os.Stdin); steps.More(); {
		var step transactionStep
		if err := steps.Decode(&step); err != nil {
			return err
		}
		answer := map[string]any{"error": nil}
		if err := d.runStep(producers, step); err != nil {
			answer["error"] = err.Error()
		}
		if err := d.emit(answer); err != nil {
			return err
		}
		if err := d.out.Flush(); err != nil {
			return err
		}
	}
	return nil
}

func (d *driver) runStep(producers map[string]*kgo.Client, step transactionStep) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	producer := producers[step.Producer]
	switch step.Do {
	case "start":
		started, err := d.client(
			kgo.TransactionalID(step.TransactionalID),
			kgo.TransactionTimeout(time.Duration(step.TimeoutMS)*time.Millisecond),
			kgo.RecordPartitioner(kgo.ManualPartitioner()),
			kgo.ProducerBatchCompression(kgo.NoCompression()),
		)
		if err != nil {
			return err
		}
		producers[step.Producer] = started
		_, _, err = started.ProducerID(ctx)
		return err
	case "write":
		if err := producer.BeginTransaction(); err != nil {
			return err
		}
		return producer.ProduceSync(ctx, &kgo.Record{Topic: step.Topic, Value: []byte(step.Value)}).FirstErr()
	default:
		return producer.EndTransaction(ctx, kgo.TransactionEndTry(step.Do == "commit"))
	}
}

func seenOf(record *kgo.Record) seen {
	headers := [][2]*string{}
	for _, header := range record.Headers {
		headers = append(headers, [2]*string{&header.Key, hashed(header.Value)})
	}
	return seen{record.Offset, record.Timestamp.UnixMilli(), hashed(record.Key), hashed(record.Value), headers}
}

func hashed(data []byte) *string {
	if data == nil {
		return nil
	}
	sum := sha256.Sum256(data)
	text := hex.EncodeToString(sum[:])
	return &text
}
