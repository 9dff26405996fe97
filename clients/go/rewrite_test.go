package merganser

// These tests cover the client's side of a rewrite. Those in internal/documents cover the results, with a real node.

import (
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "merganser.example/merganser/merganserv1"
)

type tally struct {
	N int `json:"n,omitempty"`
}

func increment(t *tally) error { t.N++; return nil }

func TestARewriteIsRetriedAndItsResultIsPut(t *testing.T) {
	requests := make(chan *pb.RewriteRequest, 10)
	node := &fakeNode{value: []byte(`{"n":1,"x":1}`), onRewrite: func(request *pb.RewriteRequest) (string, error) {
		if requests <- request; len(requests) == 1 {
			return "", status.Error(codes.Unavailable, "lost")
		}
		return "result", nil
	}}
	puts := node.recordPuts(0)
	must(0, DocumentAt[tally](node.connect(t), "ada").Update(t.Context(), increment))
	request := <-requests
	source := request.Sources[0]
	sent := []string{request.Keyspace, string(source.Stored), string(source.Encoded), string(request.Edited), request.OmittedFields[0]}
	if !slices.Equal(sent, []string{"carts", `{"n":1,"x":1}`, `{"n":1}`, `{"n":2}`, "n"}) || string((<-puts).Value) != "result" {
		t.Errorf("sent %v", request)
	}
}

func TestAnOldNodeUpdatesOnlyWhatTheTypeEncodesExactly(t *testing.T) {
	for stored, wantPuts := range map[string]int{`{"n":1}`: 1, `{"n":1,"x":1}`: 0} {
		node := &fakeNode{value: []byte(stored)}
		puts := node.recordPuts(0)
		err := DocumentAt[tally](node.connect(t, MaxAttempts(2)), "ada").Update(t.Context(), increment)
		isTooOld := errors.Is(err, ErrUnavailable) && strings.Contains(err.Error(), "upgrade the cluster")
		if len(puts) != wantPuts || isTooOld != (wantPuts == 0) {
			t.Errorf("%s: %d puts, %v", stored, len(puts), err)
		}
	}
}

func TestAnOversizedRewriteIsNotSent(t *testing.T) {
	document := DocumentAt[[]string]((&fakeNode{value: []byte("[ ]")}).connect(t), "ada")
	err := document.Update(t.Context(), func(texts *[]string) error {
		*texts = []string{strings.Repeat("a", maxRewriteBytes)}
		return nil
	})
	if !errors.Is(err, ErrTooLarge) {
		t.Error(err)
	}
}

func TestAShapeListsTheFieldsThatEncodingOmits(t *testing.T) {
	type tree struct {
		tally
		Plain    int
		At       time.Time       `json:",omitzero"`
		Size     struct{ W int } `json:"size,omitzero"`
		Parent   *tree           `json:"parent,omitzero"`
		Children map[string][]struct {
			Tags []string `json:"tags,omitempty"`
		}
		Skipped struct {
			A int `json:",omitempty"`
		} `json:"-"`
	}
	want := &shape{omittedFields: []string{"n", "At", "size", "parent", "tags"}, omittedObjects: []string{"size"}}
	if got := shapeOf(reflect.TypeFor[tree]()); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v", got)
	}
}

type (
	decodesByValue map[string]int
	decodesStream  struct{}
	encodesItself  struct{}
)

func (decodesByValue) UnmarshalJSON([]byte) error                { return nil }
func (*decodesStream) UnmarshalJSONFrom(*jsontext.Decoder) error { return nil }
func (encodesItself) MarshalJSON() ([]byte, error)               { return nil, nil }

func TestAShapeFindsEachKindOfCodec(t *testing.T) {
	type leaves struct {
		At      *time.Time
		Raw     json.RawMessage
		Number  json.Number
		Address netip.Addr
		Any     any
		private decodesByValue
	}
	for _, value := range []any{decodesByValue{}, []*decodesStream{}, struct{ A [1]encodesItself }{}, map[netip.Addr]int{}, leaves{}} {
		_, isPlain := value.(leaves)
		if shapeOf(reflect.TypeOf(value)).hasCodec == isPlain {
			t.Errorf("%T is misjudged", value)
		}
	}
}
