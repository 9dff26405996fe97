// Package merganser is the Go client of the Merganser key-value store.
//
// [Connect] returns a [Client], and [Client.Keyspace] a handle for reading and writing. A read returns an
// [Entry], which holds the key's value (or its concurrent versions, called siblings) and the causal context
// for the next write.
//
// A failed attempt is retried, at another node if that may help, until the deadline of the call's context.
// All attempts of a write carry the same request id. Failures are an [*Error], whose [Code] works with
// errors.Is. A write that may or may not take effect fails with an [*UncertainError].
//
// Everything but a [Batch] and the contents of an Entry is safe for concurrent use.
package merganser

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
)

// maxReplyBytes is the largest reply that the client accepts, and the largest that a node sends for a batch.
const maxReplyBytes = 64 << 20

// Client is a connection to one cluster.
type Client struct {
	settings
	links    []*link
	router   router
	limiter  *limiter
	observed observed
	session  session
	located  bool // whether Connect has found a node of the client's datacenter
	idPrefix [8]byte
	sequence atomic.Uint64
	closed   atomic.Bool
}

// Connect connects to the nodes at addresses, which are HOST:PORT separated by commas, and waits until one of
// them responds. The client prefers a key's primaries among these nodes, and fails over to the others. It uses
// only those in the datacenter of the first one that responds, and discovers no others, unless
// [LocalDatacenter] is given. Without a TLS option, it uses plaintext.
func Connect(ctx context.Context, addresses string, options ...Option) (*Client, error) {
	c := &Client{
		timeout:        10 * time.Second,
		attemptTimeout: 3 * time.Second,
		maxAttempts:    10,
		maxInFlight:    256,
		// With this header a drained node refuses requests instead of forwarding them.
		headers: []string{"merganser-failover", "1"},
		dial: []grpc.DialOption{
			grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxReplyBytes)),
			grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 3 * time.Second}),
			// By default, gRPC would wait up to two minutes before it reconnects to a restarted node.
			grpc.WithConnectParams(grpc.ConnectParams{
				Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.2, MaxDelay: time.Second},
				MinConnectTimeout: 2 * time.Second,
			}),
		},
	}
	rand.Read(c.idPrefix[:])
	for _, option := range options {
		if err := option(&c.settings); err != nil {
			return nil, wrap(ErrInvalidArgument, err)
		}
	}
	c.limiter = newLimiter(c.maxInFlight)
	err := c.addLinks(addresses)
	if err == nil {
		err = c.locate(ctx)
	}
	if err == nil {
		c.located = true
		err = c.newRequest(ctx, reading, "").run(ctx, func(a attempt) *Error {
			_, err := a.readClock()
			return err
		})
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	return c, nil
}

func (c *Client) addLinks(addresses string) *Error {
	for address := range strings.SplitSeq(addresses, ",") {
		if err := c.addLink(strings.TrimSpace(address)); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) addLink(address string) *Error {
	host, port, _ := net.SplitHostPort(address)
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || host == "" || strings.ContainsAny(host, " /") {
		return errorf(ErrInvalidArgument, "the address %q is not HOST:PORT", address)
	}
	// With passthrough, each reconnection resolves the host name again.
	link, err := newLink(address, func() (*grpc.ClientConn, error) { return grpc.NewClient("passthrough:///"+address, c.dial...) })
	if err != nil {
		return wrap(ErrInvalidArgument, err)
	}
	link.health.kv, link.health.headers = link.kv, c.headers
	link.pipeline = newPipeline(link.kv, &c.settings)
	c.links = append(c.links, link)
	return nil
}

// Close closes the connections. Requests in flight fail, and writes among them may be uncertain.
func (c *Client) Close() error {
	if c.closed.Swap(true) {
		return nil
	}
	var failures []error
	for _, link := range c.links {
		failures = append(failures, link.conn.Close(), link.polls.close())
	}
	return errors.Join(failures...)
}

// nodesFor returns the nodes in the order in which to try them. A key always starts at the same healthy node,
// which then recognizes its retries.
func (c *Client) nodesFor(key string) []*link {
	if len(c.links) == 1 {
		return c.links
	}
	return c.nodesFrom(crc32.ChecksumIEEE([]byte(key)))
}

// nodesFrom returns the nodes that may be in the client's datacenter, beginning with the one at index start. Those
// that may be elsewhere follow the local ones, and those that have failed come last.
func (c *Client) nodesFrom(start uint32) []*link {
	nodes := slices.DeleteFunc(slices.Clone(c.links), func(l *link) bool { return l.location.Load() == locationRemote })
	if len(nodes) == 0 {
		return nil
	}
	first := start % uint32(len(nodes))
	nodes = slices.Concat(nodes[first:], nodes[:first])
	var unknown, failing []*link
	healthy := nodes[:0]
	for _, node := range nodes {
		switch {
		case node.isFailing():
			failing = append(failing, node)
		case node.location.Load() == locationUnknown:
			c.confirmSoon(node)
			unknown = append(unknown, node)
		default:
			healthy = append(healthy, node)
		}
	}
	return append(append(healthy, unknown...), failing...)
}

// NewRequestID returns an unused id for [Keyspace.WithRequestID].
// Replicated types store runs of consecutive ids compactly.
func (c *Client) NewRequestID() []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, 16), c.idPrefix[:]...), c.sequence.Add(1))
}
