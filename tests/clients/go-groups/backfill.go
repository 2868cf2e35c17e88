package main

import (
	"bytes"
	"context"
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	largeBatchBytes = 16_000_000
	keyBytes        = 8
)

// backfill sends each line of a file as a record, as fast as the client takes them.
func backfill(client, bootstrap, topic, codec, path string) {
	send := map[string]func(string, string, string, [][]byte) error{
		"franz-go": backfillFranz, "sarama": backfillSarama, "kafka-go": backfillSegmentio,
	}[client]
	lines := bytes.Split(bytes.TrimSuffix(must(os.ReadFile(path)), []byte("\n")), []byte("\n"))
	if err := send(bootstrap, topic, codec, lines); err != nil {
		panic(err)
	}
}

func backfillFranz(bootstrap, topic, codec string, lines [][]byte) error {
	options := []kgo.Opt{kgo.SeedBrokers(bootstrap)}
	if codec != "default" {
		compression := map[string]kgo.CompressionCodec{
			"none": kgo.NoCompression(), "gzip": kgo.GzipCompression(), "snappy": kgo.SnappyCompression(),
			"lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
		}[codec]
		options = append(options, kgo.ProducerBatchCompression(compression), kgo.ProducerBatchMaxBytes(largeBatchBytes))
	}
	client := must(kgo.NewClient(options...))
	defer client.Close()
	var records []*kgo.Record
	for _, line := range lines {
		records = append(records, &kgo.Record{Topic: topic, Key: line[:keyBytes], Value: line})
	}
	return client.ProduceSync(context.Background(), records...).FirstErr()
}

func backfillSarama(bootstrap, topic, codec string, lines [][]byte) error {
	config := sarama.NewConfig()
	// Its SyncProducer requires this.
	config.Producer.Return.Successes = true
	if codec != "default" {
		if err := config.Producer.Compression.UnmarshalText([]byte(codec)); err != nil {
			return err
		}
		config.Producer.MaxMessageBytes = largeBatchBytes
		config.Producer.Flush.Frequency = 2 * time.Second
	}
	producer := must(sarama.NewSyncProducer([]string{bootstrap}, config))
	defer producer.Close()
	var messages []*sarama.ProducerMessage
	for _, line := range lines {
		key, value := sarama.ByteEncoder(line[:keyBytes]), sarama.ByteEncoder(line)
		messages = append(messages, &sarama.ProducerMessage{Topic: topic, Key: key, Value: value})
	}
	return producer.SendMessages(messages)
}

func backfillSegmentio(bootstrap, topic, codec string, lines [][]byte) error {
	writer := &kafka.Writer{Addr: kafka.TCP(bootstrap), Topic: topic}
	defer writer.Close()
	if codec != "default" {
		if err := writer.Compression.UnmarshalText([]byte(codec)); err != nil {
			return err
		}
		writer.BatchSize = len(lines)
		writer.BatchBytes = largeBatchBytes
		writer.RequiredAcks = kafka.RequireAll
	}
	var messages []kafka.Message
	for _, line := range lines {
		messages = append(messages, kafka.Message{Key: line[:keyBytes], Value: line})
	}
	return writer.WriteMessages(context.Background(), messages...)
}
