package main

import (
	"context"
	"encoding/binary"
	"net"
	"sync/atomic"
)

// The API key of a request follows its size.
const (
	apiKeyStart  = 4
	apiKeyEnd    = 6
	metadataKey  = 3
	syncGroupKey = 14
)

// watcherProbe tells when the partition watcher of kafka-go has made its first count. The watcher does that
// while the assignment is already handed out (`partitionWatcher` in consumergroup.go), and never notices the
// partitions that were added in between.
type watcherProbe struct {
	// The connection of the newest generation.
	newest atomic.Pointer[probedConn]
}

// probedConn looks for the response to the first Metadata request after a SyncGroup.
type probedConn struct {
	net.Conn
	probe      *watcherProbe
	isCounting atomic.Bool
	// It is done after that response, or when the connection is closed.
	counted     context.Context
	markCounted context.CancelFunc
}

func (p *watcherProbe) dial(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	counted, markCounted := context.WithCancel(context.Background())
	return &probedConn{Conn: conn, probe: p, counted: counted, markCounted: markCounted}, nil
}

// wait returns when the watcher of the newest generation has counted, or that generation has ended.
func (p *watcherProbe) wait() {
	<-p.newest.Load().counted.Done()
}

func (c *probedConn) Write(request []byte) (int, error) {
	if len(request) >= apiKeyEnd {
		switch binary.BigEndian.Uint16(request[apiKeyStart:apiKeyEnd]) {
		case syncGroupKey:
			c.probe.newest.Store(c)
		case metadataKey:
			c.isCounting.Store(c.probe.newest.Load() == c)
		}
	}
	return c.Conn.Write(request)
}

func (c *probedConn) Read(response []byte) (int, error) {
	count, err := c.Conn.Read(response)
	if c.isCounting.Load() {
		c.markCounted()
	}
	return count, err
}

func (c *probedConn) Close() error {
	c.markCounted()
	return c.Conn.Close()
}
