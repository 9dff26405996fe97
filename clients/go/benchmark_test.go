package merganser

import (
	"context"
	"errors"
	"os"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "merganser.example/merganser/merganserv1"
)

const (
	inFlight      = 64
	callsPerRound = 1024
)

// BenchmarkAgainstStubs compares the client with unary calls on the same connections, in alternating rounds.
// It uses the cluster in MERGANSER_NODE and MERGANSER_TLS, where it creates the keyspace go-benchmark. Without
// one it uses a node in this process that does no work, which makes the client's share as large as it can be.
func BenchmarkAgainstStubs(b *testing.B) {
	ctx, value := b.Context(), make([]byte, 1024)
	keys := benchmarkKeyspace(b, value)
	stub := func(call int) pb.KvClient { return keys.client.links[call%len(keys.client.links)].kv }
	b.Run("put", func(b *testing.B) {
		compare(b, func(call int, key string) {
			must(stub(call).Put(ctx, &pb.PutRequest{Keyspace: keys.name, Key: []byte(key), Value: value, Blind: true}))
		}, func(_ int, key string) { must(keys.Put(ctx, key, value, Blind())) })
	})
	b.Run("get", func(b *testing.B) {
		compare(b, func(call int, key string) {
			must(stub(call).Get(ctx, &pb.GetRequest{Keyspace: keys.name, Key: []byte(key)}))
		}, func(_ int, key string) { must(keys.Get(ctx, key)) })
	})
}

func benchmarkKeyspace(b *testing.B, value []byte) *Keyspace {
	addresses := os.Getenv("MERGANSER_NODE")
	if addresses == "" {
		return (&fakeNode{value: value, onPut: func(context.Context, *pb.PutRequest) error { return nil }}).connect(b)
	}
	var options []Option
	if dir := os.Getenv("MERGANSER_TLS"); dir != "" {
		options = append(options, TLSDir(dir))
	}
	client := must(Connect(b.Context(), addresses, options...))
	b.Cleanup(func() { _ = client.Close() })
	_, err := client.CreateKeyspace(b.Context(), "go-benchmark", &KeyspaceSettings{Policy: "lww"})
	if err != nil && !errors.Is(err, ErrAlreadyExists) {
		b.Fatal(err)
	}
	return client.Keyspace("go-benchmark")
}

func compare(b *testing.B, stubs, client func(call int, key string)) {
	round(stubs)
	round(client)
	var stubsTime, clientTime time.Duration
	for b.Loop() {
		stubsTime += round(stubs)
		clientTime += round(client)
	}
	calls := float64(b.N * callsPerRound)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(calls/stubsTime.Seconds(), "stubs-calls/s")
	b.ReportMetric(calls/clientTime.Seconds(), "client-calls/s")
	b.ReportMetric(100*stubsTime.Seconds()/clientTime.Seconds(), "%-of-stubs")
}

func round(perform func(call int, key string)) time.Duration {
	began := time.Now()
	var calls atomic.Int32
	var callers sync.WaitGroup
	for range inFlight {
		callers.Go(func() {
			for call := int(calls.Add(1)); call <= callsPerRound; call = int(calls.Add(1)) {
				perform(call, strconv.Itoa(call))
			}
		})
	}
	callers.Wait()
	return time.Since(began)
}
