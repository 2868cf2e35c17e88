// Writes and reads orders with franz-go's package sr. ../README.md describes the arguments and the output.
//
// The package frames data and leaves its encoding to the caller, so the two fields of an order are encoded here.
package main

import (
	"context"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/sr"
)

type order struct {
	ID       int64 `json:"id"`
	Customer struct {
		Name string `json:"name"`
	} `json:"customer"`
}

type format struct {
	name, extension, reference, idType, otherIDType string
	kind                                            sr.SchemaType
	index                                           []int
}

var formats = []format{
	{"avro", "avsc", "shop.Customer", `"int"`, `"string"`, sr.TypeAvro, nil},
	{"protobuf", "proto", "customer.proto", "int32", "string", sr.TypeProtobuf, []int{0}},
	{"json", "json", "customer.json", `"integer"`, `"string"`, sr.TypeJSON, nil},
}

var ctx = context.Background()

func must[T any](value T, err error) T {
	if err != nil {
		log.Panic(err)
	}
	return value
}

func expect(holds bool, what string, found any) {
	if !holds {
		log.Panicf("expected %s, found %+v", what, found)
	}
}

// Numbers and lengths are below 64, so each is one byte.
func encode(kind sr.SchemaType, value order) ([]byte, error) {
	name := value.Customer.Name
	switch kind {
	case sr.TypeAvro:
		return append(binary.AppendVarint(binary.AppendVarint(nil, value.ID), int64(len(name))), name...), nil
	case sr.TypeProtobuf:
		return append([]byte{0x08, byte(value.ID), 0x12, byte(len(name) + 2), 0x0a, byte(len(name))}, name...), nil
	}
	return json.Marshal(value)
}

func decode(kind sr.SchemaType, data []byte) (value order, err error) {
	switch kind {
	case sr.TypeAvro:
		value.ID, _ = binary.Varint(data)
		value.Customer.Name = string(data[2:])
	case sr.TypeProtobuf:
		value.ID = int64(data[1])
		value.Customer.Name = string(data[6:])
	default:
		err = json.Unmarshal(data, &value)
	}
	return value, err
}

func write(client *sr.Client, schemas string, f format) {
	text := func(stem string) string {
		return string(must(os.ReadFile(filepath.Join(schemas, stem+"."+f.extension))))
	}
	customer := must(client.CreateSchema(ctx, "go-customer."+f.extension, sr.Schema{Schema: text("customer"), Type: f.kind}))
	references := []sr.SchemaReference{{Name: f.reference, Subject: customer.Subject, Version: customer.Version}}
	schema := sr.Schema{Schema: text("order"), Type: f.kind, References: references}
	created := must(client.CreateSchema(ctx, "go-"+f.name+"-value", schema))
	found := must(client.LookupSchema(ctx, created.Subject, schema))
	expect(found.ID == created.ID && found.Version == 1, "the created version", found)
	users := must(client.SchemaReferences(ctx, customer.Subject, customer.Version))
	expect(len(users) == 1 && users[0].ID == created.ID, "the order as the only user of the customer", users)

	var serde sr.Serde
	encoder := sr.EncodeFn(func(value any) ([]byte, error) { return encode(f.kind, value.(order)) })
	serde.Register(created.ID, order{}, encoder, sr.Index(f.index...))
	value := order{ID: 7}
	value.Customer.Name = "Zoë"

	schema.Schema = strings.Replace(schema.Schema, f.idType, f.otherIDType, 1)
	checked := must(client.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), created.Subject, -1, schema))
	expect(!checked.Is && len(checked.Messages) > 0, "an incompatibility with its reason", checked)
	_, err := client.CreateSchema(ctx, created.Subject, schema)
	var rejection *sr.ResponseError
	expect(errors.As(err, &rejection), "a rejection", err)
	fmt.Println(f.name, hex.EncodeToString(serde.MustEncode(value)), rejection.StatusCode)
}

func read(client *sr.Client, record string) {
	_, digits, _ := strings.Cut(record, "=")
	var header sr.ConfluentHeader
	id, data, err := header.DecodeID(must(hex.DecodeString(digits)))
	schema := must(client.SchemaByID(ctx, must(id, err)))
	expect(len(schema.References) == 1, "one reference", schema)
	customer := must(client.SchemaByVersion(ctx, schema.References[0].Subject, schema.References[0].Version))
	expect(customer.Type == schema.Type && strings.Contains(customer.Schema.Schema, "Customer"), "the customer", customer)
	if schema.Type == sr.TypeProtobuf {
		_, rest, err := header.DecodeIndex(data, 1)
		data = must(rest, err)
	}
	fmt.Println(string(must(json.Marshal(must(decode(schema.Type, data))))))
}

func main() {
	client := must(sr.NewClient(sr.URLs(os.Args[2]), sr.HTTPClient(&http.Client{Timeout: time.Minute})))
	if os.Args[1] == "write" {
		for _, f := range formats {
			write(client, os.Args[3], f)
		}
		return
	}
	for _, record := range os.Args[3:] {
		read(client, record)
	}
}
