// Command driver lets the conformance suite use the client. clients/conformance/README.md defines its protocol.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"unicode/utf8"

	"merganser.example/merganser"
)

// blob holds bytes, which the protocol writes as a string or as {"hex": "…"}.
type blob string

type hexBlob struct {
	Hex string `json:"hex"`
}

func (b blob) MarshalJSON() ([]byte, error) {
	if utf8.ValidString(string(b)) {
		return json.Marshal(string(b))
	}
	return json.Marshal(hexBlob{hex.EncodeToString([]byte(b))})
}

func (b *blob) UnmarshalJSON(text []byte) error {
	if text[0] == '"' {
		return json.Unmarshal(text, (*string)(b))
	}
	var encoded hexBlob
	if err := json.Unmarshal(text, &encoded); err != nil {
		return err
	}
	decoded, err := hex.DecodeString(encoded.Hex)
	*b = blob(decoded)
	return err
}

type command struct {
	Op, Keyspace, Mode, Read, Write, Member, Field, Name, Policy, File, TLS, Token, ID, Compaction string

	Key, Value, Append, Operation, Path, Prefix, From, To, Cursor blob

	Addresses, Values                        []string
	Keys                                     []blob
	Items                                    []command
	Session, Backwards, Force, Resolve, Wait bool
	Copies                                   []*merganser.Copies
	Pick                                     *int
	Pipelined                                *bool
	Count, Concurrency                       int
	Checkpoints                              int
	Segment, Segments                        uint32
	Amount                                   int64
	JSON                                     json.RawMessage

	SortKey          blob    `json:"sort_key"`
	LocalDatacenter  *string `json:"local_datacenter"`
	FollowTopology   *bool   `json:"follow_topology"`
	ContentType      string  `json:"content_type"`
	RequestID        *string `json:"request_id"`
	IfUnchanged      *bool   `json:"if_unchanged"`
	AbandonMs        int64   `json:"abandon_ms"`
	ExtendTTL        bool    `json:"extend_ttl"`
	RenewTTL         bool    `json:"renew_ttl"`
	RequireQuorum    bool    `json:"require_read_quorum"`
	Query            *string `json:"query"`
	TTLMs            *int64  `json:"ttl_ms"`
	TimeoutMs        int64   `json:"timeout_ms"`
	AttemptTimeoutMs int64   `json:"attempt_timeout_ms"`
	AttemptsMax      int     `json:"attempts_max"`
	InFlightMax      int     `json:"in_flight_max"`
	ConflictLogMs    *uint64 `json:"conflict_log_ms"`
	ChangeFeedMs     *uint64 `json:"change_feed_ms"`
	AllowReset       bool    `json:"allow_reset"`
	FromNow          bool    `json:"from_now"`
	PageLimit        uint32  `json:"page_limit"`
	SiblingsMax      uint32  `json:"siblings_max"`
}

type object = map[string]any

func codeOf(err error) string {
	if typed, ok := errors.AsType[*merganser.Error](err); ok {
		return string(typed.Code)
	}
	return "untyped"
}

func failure(err error) object { return object{"error": codeOf(err), "message": err.Error()} }

func main() {
	var d driver
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var c command
		if err := input.Decode(&c); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		result := object{}
		reply := object{"ok": result}
		if err := d.perform(context.Background(), &c, result); err != nil {
			reply = failure(err)
			if uncertain, ok := errors.AsType[*merganser.UncertainError](err); ok {
				d.uncertain, reply["forgotten"] = uncertain, uncertain.Forgotten()
			}
		}
		if err := output.Encode(reply); err != nil {
			log.Fatal(err)
		}
	}
}
