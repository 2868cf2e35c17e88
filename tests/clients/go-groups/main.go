// Members of consumer groups, on Go's clients: go-groups CLIENT BOOTSTRAP. The README beside this directory describes the
// commands and the events.
package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// How many records a partition may have ahead of what the driver reports.
const buffered = 256

// place is a partition, written as [topic, partition].
type place struct {
	topic     string
	partition int32
}

func (at place) MarshalJSON() ([]byte, error) {
	return json.Marshal([]any{at.topic, at.partition})
}

// command is a line of standard input.
type command struct {
	Do          string   `json:"do"`
	Member      string   `json:"member"`
	Group       string   `json:"group"`
	Topics      []string `json:"topics"`
	Pattern     string   `json:"pattern"`
	Instance    string   `json:"instance"`
	Protocol    string   `json:"protocol"`
	Cooperative bool     `json:"cooperative"`
	Reset       string   `json:"reset"`
	SessionMs   int      `json:"session_ms"`
	HeartbeatMs int      `json:"heartbeat_ms"`
	PollMsMax   int      `json:"poll_ms_max"`
	Topic       string   `json:"topic"`
	Partition   int32    `json:"partition"`
	Offset      int64    `json:"offset"`
	Way         string   `json:"way"`
}

func (c command) session() time.Duration   { return time.Duration(c.SessionMs) * time.Millisecond }
func (c command) heartbeat() time.Duration { return time.Duration(c.HeartbeatMs) * time.Millisecond }
func (c command) rebalance() time.Duration { return time.Duration(c.PollMsMax) * time.Millisecond }

// member does what a command says; what it reports meanwhile goes through its reporter.
type member interface {
	apply(command) error
}

// reporter prints the events of one member.
type reporter string

var output sync.Mutex

func (name reporter) emit(event string, fields map[string]any) {
	line := map[string]any{"at": time.Now().UnixMilli(), "member": string(name), "event": event}
	for key, value := range fields {
		line[key] = value
	}
	text, err := json.Marshal(line)
	if err != nil {
		panic(err)
	}
	output.Lock()
	defer output.Unlock()
	fmt.Println(string(text))
}

func (name reporter) change(event string, places []place) {
	name.emit(event, map[string]any{"partitions": places})
}

func (name reporter) record(at place, offset int64) {
	name.emit("record", map[string]any{"topic": at.topic, "partition": at.partition, "offset": offset})
}

func (name reporter) failed(err error) {
	name.emit("failed", map[string]any{"reason": err.Error()})
}

func join(client string, bootstrap []string, work command, report reporter) (member, error) {
	switch client {
	case "franz-go":
		return joinFranz(bootstrap, work, report)
	case "sarama":
		return joinSarama(bootstrap, work, report)
	case "kafka-go":
		return joinSegmentio(bootstrap, work, report)
	}
	return nil, fmt.Errorf("no client %s", client)
}

// serve gives a member its commands one after the other.
func serve(client string, bootstrap []string, commands <-chan command) {
	work := <-commands
	report := reporter(work.Member)
	joined, err := join(client, bootstrap, work, report)
	if err != nil {
		report.failed(err)
		return
	}
	for next := range commands {
		if next.Do == "leave" {
			report.emit("leaving", nil)
		}
		if err := joined.apply(next); err != nil {
			report.failed(fmt.Errorf("%s: %w", next.Do, err))
		} else if next.Do == "leave" {
			report.emit("left", nil)
			return
		} else if next.Do == "commit" {
			report.emit("committed", nil)
		} else {
			report.emit("done", map[string]any{"command": next.Do})
		}
	}
}

func main() {
	if os.Args[1] == "admin" {
		administer(os.Args[2], os.Args[3])
		return
	}
	if os.Args[1] == "backfill" {
		backfill(os.Args[2], os.Args[3], os.Args[4], os.Args[5], os.Args[6])
		return
	}
	if os.Args[1] == "login" {
		logIn(os.Args[2], os.Args[3])
		return
	}
	if os.Args[1] == "share" {
		share(strings.Split(os.Args[2], ","), os.Args[3], len(os.Args) > 4)
		return
	}
	if os.Args[1] == "read" {
		readPartition(os.Args[2], strings.Split(os.Args[3], ","), os.Args[4], os.Args[5])
		return
	}
	client, bootstrap := os.Args[1], strings.Split(os.Args[2], ",")
	members := map[string]chan command{}
	lines := bufio.NewScanner(os.Stdin)
	fmt.Println("ready")
	for lines.Scan() {
		var next command
		if err := json.Unmarshal(lines.Bytes(), &next); err != nil {
			panic(err)
		}
		if next.Do == "join" {
			members[next.Member] = make(chan command, buffered)
			go serve(client, bootstrap, members[next.Member])
		}
		members[next.Member] <- next
	}
}
