//go:build unix

package documents

import (
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"merganser.example/merganser"
)

type ledger struct {
	Version int `json:"version"`
	Orders  []struct {
		ID    string      `json:"id"`
		Total float64     `json:"total"`
		Note  string      `json:"note,omitempty"`
		Route [][]float64 `json:"route"`
	} `json:"orders"`
}

// decodingLedger has a decoder of its own, so an update also checks how it reads the result.
type decodingLedger ledger

func (l *decodingLedger) UnmarshalJSON(text []byte) error { return json.Unmarshal(text, (*ledger)(l)) }

// BenchmarkUpdate compares the client's CPU time for an update with that for a get, a decoding, an encoding and a put.
func BenchmarkUpdate(b *testing.B) {
	const (
		exact   = `{"id":"order-%[1]d","total":%[1]d.25,"route":[[52.5%[1]d1,13.4],[48.1,11.5%[1]d7]]}`
		foreign = `{"total":%[1]d.50,"id":"order-%[1]d","x":null,"route":[[52.5%[1]d1,13.0],[48.1,11.5%[1]d7]]}`
	)
	edit := func(l *ledger) { l.Version++; l.Orders[len(l.Orders)/2].Total++ }
	for _, kb := range []int{100, 800} {
		b.Run(fmt.Sprint(kb, "KB/exact"), func(b *testing.B) { compare(b, ledgerText(exact, kb), edit) })
		b.Run(fmt.Sprint(kb, "KB/foreign"), func(b *testing.B) { compare(b, ledgerText(foreign, kb), edit) })
		b.Run(fmt.Sprint(kb, "KB/decoder"), func(b *testing.B) {
			compare(b, ledgerText(foreign, kb), func(l *decodingLedger) { edit((*ledger)(l)) })
		})
	}
}

func ledgerText(order string, kb int) []byte {
	var orders []string
	for size := 0; size < kb*1000; size += len(orders[len(orders)-1]) + 1 {
		orders = append(orders, fmt.Sprintf(order, len(orders)))
	}
	return []byte(`{"version":1,"orders":[` + strings.Join(orders, ",") + `]}`)
}

func compare[T any](b *testing.B, stored []byte, edit func(*T)) {
	const callsPerRound = 10
	ctx := b.Context()
	put(ctx, "by-hand", stored)
	put(ctx, "update", stored)
	var byHand, update time.Duration
	for b.Loop() {
		began := cpuTime()
		for range callsPerRound {
			var document T
			entry := must(storing.Get(ctx, "by-hand"))
			must(0, json.Unmarshal(must(entry.Value()), &document))
			edit(&document)
			must(entry.Put(ctx, encode(&document)))
		}
		between := cpuTime()
		for range callsPerRound {
			must(0, merganser.DocumentAt[T](storing, "update").Update(ctx, func(document *T) error { edit(document); return nil }))
		}
		byHand, update = byHand+between-began, update+cpuTime()-between
	}
	calls := float64(b.N * callsPerRound)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(1000*byHand.Seconds()/calls, "by-hand-ms")
	b.ReportMetric(1000*update.Seconds()/calls, "update-ms")
	b.ReportMetric(update.Seconds()/byHand.Seconds(), "ratio")
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	must(0, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
